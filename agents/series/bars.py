"""The columns of a table of closed bars. It may end after `TIME`."""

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
