"""The one thing that setup.cfg cannot say: on an index page, paths into the repository lead nowhere."""

import re
from pathlib import Path

from setuptools import setup

readme = Path(__file__).with_name("README.md").read_text(encoding="utf-8")
text = readme.partition("\n## Documentation\n")[0]  # that section has nothing but links
text = re.sub(r"^!\[.*\n\n", "", text, flags=re.MULTILINE)  # pictures
setup(long_description=re.sub(r"\[([^\]]+)\]\((?!https?:)[^)]+\)", r"\1", text))
