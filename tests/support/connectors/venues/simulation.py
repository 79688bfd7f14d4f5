"""A simulation of the test venue."""

from decimal import Decimal

from quorum.testkit.venue.simulation import Simulation
from tests.support.connectors.venues.rig import Clock


def simulation_of(exchange: str, clock: Clock, seed: int = 0) -> Simulation:
    return Simulation(
        exchange, {}, {}, {}, fee_bps=Decimal(0), fee_in="quote", volatility_pct=3, seed=seed, clock=clock
    )
