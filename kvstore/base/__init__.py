"""Small things that all parts of the service need. These modules import nothing else of Assent."""
