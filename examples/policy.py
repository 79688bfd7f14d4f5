"""Train a linear policy with the cross-entropy method, then test it once on later days. It needs only numpy.

python examples/policy.py
"""

import argparse
from pathlib import Path
from typing import Any

import gymnasium
import numpy as np
from rich.progress import track

from quorum.reports.measures.bootstrap import sum_interval

ENV = "quorum.gym:quorum/Trading-v0"
FEATURES = ("move over 4 candles", "move over 24", "move over 99", "sentiment", "last action", "constant")
LAGS = np.array([4, 24, 99])
FLAT = np.zeros(len(FEATURES))
LONG = 2 * np.eye(len(FEATURES))[-1]
CANDIDATES = 20
KEPT = 5


def act(weights: np.ndarray, seen: dict[str, Any]) -> Any:  # noqa: ANN401
    """Return an action for each row of weights: short below a score of -1, long above 1, else flat."""
    closes = np.log(seen["candles"][:, :, 3])
    usual = np.diff(closes).std(axis=1, keepdims=True) * np.sqrt(LAGS) + 1e-12
    moves = (closes[:, -1:] - closes[:, -1 - LAGS]) / usual
    features = np.column_stack([moves, 3 * seen["sentiment"][:, 0], seen["account"][:, 0], np.ones(len(closes))])
    return np.digitize((weights * features).sum(axis=1), (-1, 1))


def play(envs: gymnasium.vector.VectorEnv[Any, Any, Any], weights: np.ndarray) -> np.ndarray:
    """Return the rewards of one episode for each row of weights, by policy and step."""
    seen, _ = envs.reset()
    rewards = []
    is_running = np.ones(len(weights), np.bool_)
    while is_running.any():
        seen, reward, terminated, truncated, _ = envs.step(act(weights, seen))
        rewards.append(reward * is_running)
        is_running &= ~(terminated | truncated)
    return np.array(rewards).T


def train(envs: gymnasium.vector.VectorEnv[Any, Any, Any], rounds: int) -> np.ndarray:
    """Draw policies, and draw the next round around the best of them."""
    random = np.random.default_rng(0)
    mean = FLAT
    spread = np.ones(len(FEATURES))
    for _ in track(range(rounds), "training", transient=True):
        weights = random.normal(mean, spread, (CANDIDATES, len(FEATURES)))
        best = weights[np.argsort(play(envs, weights).sum(axis=1), kind="stable")[-KEPT:]]
        mean = best.mean(axis=0)
        spread = best.std(axis=0) + 0.1
    return mean


def main() -> None:
    """Train, and print what the policy earned beside two that learned nothing."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("book", nargs="?", default=Path(__file__).with_name("btc.yaml"))
    parser.add_argument("--split", default="2024-01-04", help="first day that is held out")
    parser.add_argument("--bar-s", type=int, default=300, help="seconds per step")
    parser.add_argument("--rounds", type=int, default=8)
    options = parser.parse_args()
    book: dict[str, Any] = {"book": options.book, "features": {"bar_s": options.bar_s}}

    learned = train(gymnasium.make_vec(ENV, CANDIDATES, **book, end=options.split), options.rounds)
    policies = np.array([learned, LONG, FLAT])
    before = play(gymnasium.make_vec(ENV, len(policies), **book, end=options.split), policies)
    after = play(gymnasium.make_vec(ENV, len(policies), **book, start=options.split), policies)

    print("Weights:", ", ".join(f"{name} {weight:+.2f}" for name, weight in zip(FEATURES, learned, strict=True)))
    print(f"{'profit after costs':<20}{'training':>10}{'held out':>10}   95 % interval")
    for name, trained, tested in zip(("learned", "buy once", "stay flat"), before, after, strict=True):
        low, high = sum_interval(tested)
        print(f"{name:<20}{trained.sum():>10,.0f}{tested.sum():>10,.0f}   {low:,.0f} to {high:,.0f}")
    if all(sum_interval(after[0] - other).low > 0 for other in after[1:]):
        print("On the held-out days it beat both by more than chance explains. That holds only for a first attempt.")
    else:
        print("On the held-out days it did not beat both by more than chance explains. This is no evidence of an edge.")


if __name__ == "__main__":
    main()
