"""bench: runs the load generator of kvstore.loadgen.generator."""

import click

from kvstore.cli import exit_codes, output
from kvstore.cli.options import Invocation
from kvstore.cli.params import Seconds
lazy from kvstore.loadgen.generator import LoadSettings, run_load


@click.command("bench")
@click.argument("kind", type=click.Choice(["put", "get", "local-get"]))
@click.option("--connections", default=1, show_default=True, help="How many connections to use.")
@click.option(
    "--in-flight", default=1, show_default=True, help="How many requests each connection has open at a time."
)
@click.option("--value-size", default=256, show_default=True, help="The size of a value in bytes.")
@click.option("--total", default=10_000, show_default=True, help="How many requests to send in all.")
@click.option("--keys", default=1_000, show_default=True, help="How many different keys to use.")
@click.option("--seed", default=1, show_default=True, help="The same seed chooses the same keys.")
@click.option(
    "--deadline", type=Seconds(0), default=60.0, show_default=True, help="How long the whole run may take."
)
@click.pass_context
def bench(
    ctx: click.Context,
    kind: str,
    connections: int,
    in_flight: int,
    value_size: int,
    total: int,
    keys: int,
    seed: int,
    deadline: float,
) -> None:
    """Measure the speed of puts, gets, or gets that one node answers alone (local-get).

    Each request is acknowledged on its own. Keys are written below /bench/, and stay there.
    """
    invocation: Invocation = ctx.obj
    settings = LoadSettings(
        kind=kind,  # type: ignore[arg-type]
        endpoints=list(invocation.endpoints),
        connections=connections,
        in_flight=in_flight,
        value_bytes=value_size,
        total=total,
        keys=keys,
        seed=seed,
        timeout_seconds=deadline,
        client_keys=invocation.keys,
    )
    with invocation.client() as client:
        client.status()  # fails early, with the reason, if no node accepts this client
    result = run_load(settings).as_dict()
    if invocation.write_out == "json":
        output.write_json(result)
    else:
        shown = ("ops_per_second", "p50_ms", "p99_ms", "p999_ms", "max_ms", "completed", "errors", "retries")
        pairs = [(name, _figure(result[name])) for name in shown]
        if invocation.write_out == "table":
            output.write_table([name for name, _figure in pairs], [[figure for _name, figure in pairs]])
        else:
            for name, figure in pairs:
                output.write_line(name.encode(), figure.encode())
    if result["errors"]:
        reasons = ", ".join(f"{reason} ({count})" for reason, count in result["failures"].items())
        click.echo(f"assent: requests failed: {reasons}", err=True)
        ctx.exit(exit_codes.GENERAL)


def _figure(value: float) -> str:
    return f"{value:.3f}" if isinstance(value, float) else str(value)
