"""What each page of the runbook tells an operator to do in its drill, as a shell script."""

from __future__ import annotations

WAIT = "--wait 300"
APPLY = f"quorum books apply drill.yaml --reason drill --yes {WAIT}"
RESUME = f"quorum control resume drill {WAIT}"
EDIT = "sed -i.old"
REMEDIES = {
    "stopped-book": 'quorum strategy trust "$(quorum books show drill --code fetched)"',
    "failed-rule": f"{EDIT} 's|(bar.high - bar.low)|max(bar.high - bar.low, 0.01)|' mine.py; {APPLY}; {RESUME}",
    "dead-worker": "quorum ops drill start desk",
    "stale-data": f"""
        quorum ops letters; {EDIT} 's|BTC/USD@|BTC/USDT@|' feeds.yaml; quorum ops drill restart feed""",
    "no-kafka": f"""
        {EDIT} "s|=.*|=$(sed -n 's/.*says that \\(.*\\) is fine.*/\\1/p' "$BRIEFING")|" services.env
        quorum ops drill restart""",
    "lost-topic": """
        grep -q 'quorum ops lake restore' logs/sequencer.log
        quorum ops drill stop; quorum ops lake verify lake; quorum ops lake restore lake --topic journal
        quorum ops drill start""",
    "no-venue": f"""
        if quorum venue check drill.yaml; then exit 1; fi
        {EDIT} "s|_KEY=.*|_KEY=$(grep -o 'key-[0-9a-f]*' vault.txt)|" services.env; . ./enter
        quorum ops drill restart executor; quorum venue check --reconcile drill.yaml""",
    "broken-invariant": f"""
        if quorum venue check --reconcile drill.yaml; then exit 1; fi
        quorum control write-off drill BTC/USDT@drill --price 50000 {WAIT}
        until quorum venue check --reconcile drill.yaml; do :; done; {RESUME}""",
    "loss": f"quorum control kill drill --reason drill --yes {WAIT}",
    "open-breaker": RESUME,
    "waiting-trade": f"""
        set -- $(quorum control pending drill)
        if [ "$4" = 0.01 ]; then quorum control approve drill $2 {WAIT}
        else quorum control decline drill $2 {WAIT}; fi""",
    "model-outage": f"""
        quorum models test drill.yaml --model spare --yes
        {EDIT} 's|- first|- spare|' drill.yaml; {APPLY}""",
    "budget": f"quorum models list drill.yaml; {EDIT} 's|on_news: true|on_news: false|' drill.yaml; {APPLY}",
}
