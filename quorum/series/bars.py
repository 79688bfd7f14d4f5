"""The column indexes of a numeric table of closed bars. The columns after `TIME` are optional."""

(
    OPEN,
    HIGH,
    LOW,
    CLOSE,
    VOLUME,
    TIME,  # when the bar opened, in s
    INSTRUMENT,
    ROW,  # of the frame: the market event that closed the bar
) = range(8)
