"""`quorum venue simulate`: a local exchange to test an executor or any other bot against."""

import time
from contextlib import ExitStack
from decimal import Decimal
from typing import Annotated

import typer
from typer import Argument, Option

from quorum.cli.options import pairs
from quorum.schemas.errors import VenueError

STEP_S = 1.0


def simulate(
    exchange: Annotated[str, Argument(help="The venue to imitate, from `quorum venue list`.")] = "binance",
    port: Annotated[int, Option(min=0, max=65_535, help="Port on 127.0.0.1; 0 picks a free one.")] = 8700,
    market: Annotated[
        list[str] | None,
        Option(
            metavar="SYMBOL=PRICE",
            help="A market and its starting price, as in ETH/USD=3000. Some venues support only one market.",
        ),
    ] = None,
    balance: Annotated[
        list[str] | None,
        Option(
            metavar="CURRENCY=AMOUNT",
            help="A starting balance, as in USDT=5000. Default: 10000 of each quote currency.",
        ),
    ] = None,
    fault: Annotated[
        list[str] | None,
        Option(
            metavar="NAME=RATE", help="A fault and its probability per authenticated request, as in lost_after=0.1."
        ),
    ] = None,
    fee_bps: Annotated[float, Option(min=0, max=1000, help="Maker and taker fee, in basis points.")] = 10.0,
    fee_in: Annotated[
        str,
        Option(help="Currency of the fees: `quote`, `received` (a spot buy pays in the coin), or a third currency."),
    ] = "quote",
    volatility_pct: Annotated[
        float,
        Option(min=0, max=1000, help="Daily volatility of the price, in percent. With 0, it does not move by itself."),
    ] = 3.0,
    seed: Annotated[int, Option(help="Seed of the prices and the faults.")] = 0,
) -> None:
    """Run a local exchange with play money, until Ctrl-C.

    The exchange imitates a real venue's API, so that venue's client libraries can trade on it. It matches orders, keeps
    balances and checks signatures, and --fault makes it misbehave on purpose. You can repeat --market, --balance and
    --fault. docs/venues.md lists the faults and shows how to connect a bot.

    Example: quorum venue simulate binance --market ETH/USDT=3000 --fault lost_after=0.1
    """
    from quorum.testkit.venue.pushes import pushes_at
    from quorum.testkit.venue.server import serve
    from quorum.testkit.venue.simulation import Simulation
    from quorum.testkit.venue.tws import IbGateway

    if not fee_bps + volatility_pct >= 0:
        raise VenueError("--fee-bps and --volatility-pct must be numbers")
    simulation = Simulation(
        exchange,
        _pairs("--market", market),
        _pairs("--balance", balance),
        {name: float(rate) for name, rate in _pairs("--fault", fault).items()},
        fee_bps=Decimal(str(fee_bps)),
        fee_in=fee_in,
        volatility_pct=volatility_pct,
        seed=seed,
    )
    with ExitStack() as stack:
        try:
            if isinstance(simulation.dialect, IbGateway):  # TWS does not speak HTTP
                url = stack.enter_context(simulation.dialect.serve(port))
                control = stack.enter_context(serve(simulation.answer))
            else:
                simulation.invent_past()
                url = control = stack.enter_context(
                    serve(simulation.answer, port, pushes_at(exchange, simulation.engine))
                )
        except OSError as error:
            raise VenueError(f"cannot listen on port {port}: {error.strerror}; choose another --port") from None
        typer.echo(f"Simulating {exchange} at {url}")
        typer.echo(f"API key {simulation.dialect.key}, secret {simulation.dialect.secret or 'none'}")
        for symbol, rules in simulation.markets.items():
            typer.echo(f"{symbol}: lot size {rules.lot_size:f}, tick size {rules.tick_size:f}")
        typer.echo(f"Orders, trades and balances: {control}/control/ledger")
        while True:
            time.sleep(STEP_S)
            simulation.step(STEP_S)


def _pairs(option: str, texts: list[str] | None) -> dict[str, Decimal]:
    found = pairs(option, texts, "a name, = and a number with at most 8 decimals", r"\d{1,12}(?:\.\d{1,8})?")
    return {name: Decimal(number) for name, number in found.items()}
