"""Says under which contract Interactive Brokers has the prices of another."""

from typing import Any

_EXCHANGES = {"STK": "SMART", "CASH": "IDEALPRO"}


def priced_contract(details: Any) -> Any:  # noqa: ANN401 - ib_async has no types
    """Return the contract for which to request market data, given ib_async's `ContractDetails`.

    IB has no data for a CFD on a share or a currency pair, and refers such a request to the underlying.
    """
    from ib_async import Contract  # noqa: PLC0415 - an optional dependency

    kind = details.underSecType
    if details.contract.secType == "CFD" and kind in _EXCHANGES:
        return Contract(secType=kind, conId=details.underConId, exchange=_EXCHANGES[kind])
    return details.contract
