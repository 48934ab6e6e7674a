"""The commands about the past: who changed what and when, and how to take a change back."""
