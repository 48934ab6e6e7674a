"""The recipes beside those of ZooKeeper and Redis, and among crowds. Linux only."""
