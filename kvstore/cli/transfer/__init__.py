"""The commands `import` and `export`. Begin with `commands.py`."""
