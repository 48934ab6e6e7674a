"""Sends answers, and keeps slow consumers from filling the memory. Begin with `sender.py`.

ZeroMQ bounds a connection's queue in frames, and not in bytes. So `unread_replies.py` bounds the large
answers, and `send_queues.py` the small ones. An answer that finds no room is replaced by a short refusal.
"""
