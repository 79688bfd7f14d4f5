"""Take gains of 1 % again and again while a strong trend points up, and sell when one points down."""

from quorum import FLAT, LONG, Want, rule
from quorum.indicators import adx, change, minus_di, plus_di, position


@rule(reenter=True)
def adx_momentum(bar, last, held=position, trend=adx(14), up=plus_di(25), down=minus_di(25), move=change(14), least=25):
    if held.side:
        return FLAT if trend > least and move < 0 and down > max(up, least) else last
    if trend > least and move > 0 and up > max(down, least):
        return Want(LONG, stop_pct=25, take_profit_pct=1)
    return FLAT
