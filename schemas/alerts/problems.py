"""The causes that alerts name. Each clause is a template like `AlertRow.sentence`."""

PROBLEMS: dict[str, str] = {
    # Halts
    "not_booked": "{booking} was not booked, because {why_not:why}",
    "booking_of_unknown_instrument": "the book does not trade that",
    "booking_exceeds_position": "the book owns only what it has traded itself",
    "booking_without_rate": "the book has no rate for {currency}",
    "booking_too_old": "it is older than all that the book remembers, and may be a repeat",
    "booking_id_taken": "its id is that of another event taken before",
    "closed_by_venue": "the venue closed the position by {action}",
    "reduced_by_other": "someone else has reduced the position",
    "unknown_order_filled": "an unknown order filled",
    "fill_exceeds_order": "a fill ({side} {quantity}) exceeds its order",
    "exit_opened_position": "an order that may only reduce has opened a position",
    "fill_far_from_market": "an order filled at {fill_price:g} while the price was {price:g}",
    "fill_in_old_shares": "a fill in old shares was reported after its split; compare the position",
    "split_reported_late": "its split was reported after its first new price; compare the position",
    "adjustment_opened_position": "an adjustment has turned a position of {position_before} into {position}",
    "accounts_unbalanced": "cash and positions do not add up to the fills",
    "stop_lost": "the venue keeps no stop for the position",
    "venue_differs": "{difference}. {advice}",
    # Entries that have ended
    "manual_entry_expired": "the manual entry expired without a fill; request it again if you still want it",
    "entry_expired": "an entry expired without a fill; check the executor, or raise `risk.max_order_delay_s`",
    "entry_declined": "an entry of {unfilled:f} is dropped, because {detail}",
    "entry_lacks_buying_power": (
        "an entry ended at {filled:f} of {ordered:f}; the account's buying power leaves no room for more"
    ),
    "entry_in_thin_market": "an entry ended at {filled:f} of {ordered:f}; the market may be too thin",
    "signal_ended": "the signal has ended first",
    "signal_ended_before_fill": "the signal has ended before the venue filled the order",
    "vote_expired": "the vote has expired first",
    "level_passed": "its entry was rejected, because the price had passed its stop or its take-profit",
    "time_limit_reached": "its time is up",
    # Who has sent a command, and when
    "unknown_operator": "the book's operators are {operators}",
    "not_signed": "it is not signed",
    "wrong_signature": "the signature is not that of the operator's key for this command",
    "key_only_confirms": "the operator's key may only confirm and decline trades",
    "signature_expired": "it was given over an hour ago by the operator's clock",
    "command_repeated": "it was followed before",
    "out_of_date": (
        "the request is over {max_delay_s} s off the book's time; check the sender's clock and send it again"
    ),
    # Manual trades, locks and write-offs
    "unknown_instrument": "the book does not trade {instrument}; it trades {instruments}",
    "manual_trades_off": "the book accepts no manual trades; set `risk.manual_trades: true`",
    "manual_trade_routed": "manual trades cannot be routed; to close a routed position, kill the book",
    "position_changed": "the position in {instrument} is now {position}, not {expected}",
    "no_price": "the book has no price of {instrument} yet; check its feed",
    "flat_with_prices": "`flat` closes the whole position at the market; leave out quantity and prices",
    "instrument_closing": "{instrument} is set to `closing`",
    "instrument_not_traded": "{instrument} is set to `traded: false`",
    "instrument_delisted": "{instrument} is delisted",
    "cannot_add": "the book is already {side}, or has such an entry, and cannot add; request `flat` first",
    "stop_needed": "a manual position needs a stop; give a stop price, or set `exits.stop_pct`",
    "atr_needs_bars": (
        "the book's stop and take-profit depend on the ATR, which needs {bars} more bars; try again then"
    ),
    "price_too_far": (
        "the {level} {level_price:g} is over {max_distance:.0%} away from the price {price:g}; give a nearer one"
    ),
    "manual_trade_open": (
        "{instrument} has a manual trade; request `flat` first, and wait until the position is closed"
    ),
    "not_locked": "no lock keeps the strategy out of {instrument}",
    "write_off_on_paper": "the book trades on paper; send one more price of {instrument} to close it there",
    "write_off_out_of_date": (
        "nothing was written off: the request is over {max_delay_s} s off the book's time; check the sender's clock"
        " and send it again"
    ),
    # Targets
    "targets_from_other_program": "the book takes no targets from another program; set `strategy.rule: external`",
    "targets_without_bar": "they do not say what they have seen; set `bar_end` to the end of the newest bar",
    "targets_from_future": "they name a bar or a journal record of the future",
    "epoch_in_future": (
        "the epoch is above the present time in ns; use a counter, or the time at which the program started"
    ),
    "epoch_replaced": (
        "a producer with the epoch {epoch} has taken over; raise `epoch`, or resume the book to forget it"
    ),
    "targets_replaced": "a newer answer or new settings have replaced them",
    "target_of_unknown_instrument": "the book does not trade {instrument}",
    "weight_with_price": (
        "the weight of {instrument} has a price or a quantity; weights are shares of equity, at the market"
    ),
    "auction_with_resting_entries": (
        "{instrument} is to trade at the {auction}, but the book's entries rest; remove execution.style"
    ),
    "size_out_of_range": "{instrument} has the size {size:g}; a {unit} is from -{max_size} to {max_size}",
    "legs_invalid": "{instrument} has {legs:why}",
    "exit_with_wrong_prices": "an exit without a `limit`, or with a `trigger`; to leave at a worse price, set a stop",
    "auction_beside_price": '`at="{auction}"` beside a `limit` or a `trigger`; an auction trades at the market',
    "two_legs_for_one_time": "two positions for one time; give each its own `at`",
    "two_market_legs": "two positions to hold now; give all but one a `limit` or a `trigger`",
    "flat_twice": "FLAT both at the market and at a `limit`; keep one, or give the entry a `take_profit`",
    "legs_on_both_sides": "orders on both sides, which only stop entries can be; give each a `trigger`",
    "position_twice": "one position twice; each names all that is held at its price, as in 0.25, 0.5",
    "level_twice": "a level both as a price and in percent; give one of them",
    "level_out_of_range": "a {level} of {percent:g}; give one from {min_pct:g} to {max_pct}",
    # Corporate actions
    "traded_since_action": "the book has traded since it took effect",
    "price_too_low": "the last price is only {price:g}",
    # Document passages
    "search_failed": "{failure}",
    "search_too_slow": "the search was too slow; check the gateway, or raise analysts.deadline_s",
    "passage_unusable": "{passage} is not known yet, of an unlisted source, or an injection",
    "passages_too_long": "it would be too long; lower documents.passages or text.max_texts",
    # Models on trial
    "not_a_candidate": "it is not among rollout.candidates",
    "has_full_vote": "it has a full vote",
    "has_no_vote": "it has no vote",
    "trial_stopped": "it was stopped",
    "too_few_outcomes": (
        "it has {outcomes} of the {min_outcomes} outcomes it needs in this stage, against this incumbent"
    ),
    "accuracy_unproven": (
        "an accuracy of {accuracy:.1%} ({low:.1%} to {high:.1%}) is not clearly above {min_accuracy:.1%}"
    ),
    "accuracy_like_constant": (
        "an accuracy of {accuracy:.1%} ({low:.1%} to {high:.1%}) is not clearly above a constant answer's"
        " {baseline:.1%}"
    ),
    "accuracy_too_low": "an accuracy of {accuracy:.1%} ({low:.1%} to {high:.1%}) is clearly below {min_accuracy:.1%}",
    "behind_incumbent": "it is {outcomes:.1f} outcomes behind the incumbent on the same questions",
    "below_its_best": "it is {outcomes:.1f} outcomes below its best, over half of rollout.max_drawdown",
    "missed_rounds": "it gave no answer in {missed} of {rounds} rounds",
    "missed_recent_rounds": "it has missed too many of the recent rounds",
    "missed_last_round": "it gave no answer in the last round",
    "often_wrong": "since its best, it has been wrong {outcomes:.0f} more times than right",
    "lost_to_incumbent": "since its best, it has lost {outcomes:.0f} outcomes to the incumbent",
    "silent_in_a_row": "it gave no answer in the last {rounds} rounds",
    "often_silent": "it gave no answer in too many of the recent rounds",
    # Feeds and budgets
    "requests_fail": "and requests for them fail",
    "market_has_moved": "although the market has moved",
    "reconnects": "reconnects",
    "keeps_asking": "keeps asking",
    "not_a_us_stock": "it is not a US stock; list them as docs/markets.md shows",
    "package_missing": "{error}",
    "listed_otherwise": "as {new_per_share:g}",
    "no_longer_listed": "no longer for that day",
    "action_source_down": "{source} does not answer; its prices are held back, at most for a day",
    "split_not_listed": "{source} lists none; its prices are held back, at most until {until} in New York",
    "one_model": "model '{model}'",
    "all_models": "all models",
    # What to do after the deletion of unread records
    "compare_with_venue": (
        "Compare the book's positions and orders with the venue's, and have missing fills written again"
        " (docs/runbook.md#deleted-inputs)"
    ),
    "check_status": "Check the book's positions and orders in `quorum status` (docs/runbook.md#deleted-inputs)",
    "repeat_commands": (
        "Repeat every command that was not confirmed, above all a kill or a pause (docs/runbook.md#deleted-inputs)"
    ),
    "check_positions": (
        "Check the positions, because the strategy may have asked for an exit or a halt"
        " (docs/runbook.md#deleted-inputs)"
    ),
    "send_targets_again": "Send the present targets again (docs/runbook.md#deleted-inputs)",
    # Records that the sequencer refuses. Each clause follows the name of a field.
    "id_repeated": "is a duplicate of an event taken before",
    "id_taken": "is that of another event taken before",
    "id_reserved": "must not begin with {prefix}",
    "other_topic": "belongs on topic {topic}",
    "not_on_paper": "{book} does not trade on paper, so it reads only fills",
    "written_late": "is stale: written {late_s:,.0f} s after it was observed",
    "tick_overtaken": "is stale: {late_s:,.0f} s before the newest tick",
    "in_the_future": "lies in the future",
    "negative_price": "is not a price: only a future on paper may be below zero",
    "other_deployment": "is another cluster or namespace than this one",
    "no_such_book": "there is no book {book}",
    "book_retired": "{book} has been retired",
    "targets_not_taken": "{book} takes no other program's targets; set `strategy.rule: external`",
    "too_many_answers": "{book} gets over {per_s} answers a second; send one for each bar",
    "settings_invalid": "no book can run with them: {error}",
    "settings_of_other_book": "are those of {other_book}, not of {book}",
    "same_close_live": "only a backtest can trade at `same_close`; set execution.at to `close`",
    "limits_unstated": "{error}; null turns a limit off",
    "account_shared": "{error}",
}
