"""An operator's commands by verb. The command line and the API build their events from this table."""

from quorum.schemas.events import control, lessons, rollout

OPERATIONS: dict[str, tuple[type[control.Command], str]] = {
    "pause": (control.BookPaused, ""),
    "resume": (control.BookResumed, ""),
    "kill": (control.KillSwitchPulled, ""),
    "unlock": (control.UnlockRequested, "instrument"),
    "limits": (control.RulesChanged, ""),
    "confirm": (control.TradeConfirmed, "confirmation"),
    "decline": (control.TradeDeclined, "confirmation"),
    "accept": (control.TextAccepted, "text"),
    "reject": (control.TextRejected, "text"),
    "approve": (lessons.LessonApproved, "lesson"),
    "dismiss": (lessons.LessonDismissed, "lesson"),
    "promote": (rollout.PromotionRequested, "model"),
    "demote": (rollout.DemotionRequested, "model"),
}
"""What the API's scope `operate` may send: each verb's event, and the event's field that names its target."""

COMMANDS: dict[str, tuple[type[control.Command], str]] = {
    **OPERATIONS,
    "trade": (control.TradeRequested, "instrument"),
    "withdraw": (control.TradeWithdrawn, "request"),
    "write-off": (control.WriteOffRequested, "instrument"),
    "review": (lessons.ReviewRequested, ""),
    "retire": (control.BookRetirementRequested, ""),
}
