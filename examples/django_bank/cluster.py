"""The one client of this process, and the settings that change while it runs."""

from pydantic import BaseModel

from assentd import Client, Settings

client = Client(name="bank")


class Config(BaseModel, frozen=True):
    largest_deposit: int = 1000


config = Settings(client, "/bank/config", Config).start(may_be_empty=True)
