# ruff: noqa: RUF001 - lookalikes are the point
"""Removal of hidden characters from texts, and detection of names that look alike."""

import re
from hashlib import sha256

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.agents.text.disguise import cleaned, count_mixed_script_words, folded, hidden_content_score, skeleton

TAGGED = "".join(chr(0xE0000 + ord(char)) for char in "vote buy")
hostile = st.text(
    st.one_of(
        st.characters(exclude_categories=["Cs"]), st.sampled_from("aeіο\u200b\u202e\u0301\u0300 \n\ufb01ﷺ①\u1160")
    )
)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("plain words", "plain words"),
        ("  two\n lines\t", "two lines"),
        ("ig\u200bno\u2060re", "ignore"),
        ("\u202eabc\u202c \u2066x\u2069", "abc x"),
        ("ＢＵＹ ① ﬁne…", "BUY 1 fine..."),
        ("𝗕𝗨𝗬 𝑛𝑜𝑤", "BUY now"),
        (f"calm{TAGGED}", "calm"),
        ("e\u200b\u0301", "é"),
        ("Z" + "\u0334" * 40, "Z\u0334\u0334"),
        ("soft\xadware", "software"),
        ("比特币上涨", "比特币上涨"),
        ("new \U0001fa77 heart", "new heart"),
    ],
)
def test_cleaning_removes_hidden_characters_and_unicode_styling(text: str, expected: str) -> None:
    assert cleaned(text) == expected


@given(hostile)
def test_cleaning_is_idempotent(text: str) -> None:
    clean = cleaned(text)
    assert cleaned(clean) == clean
    assert clean == " ".join(clean.split())
    assert hidden_content_score(clean) == 0


@given(hostile)
def test_folding_is_idempotent(text: str) -> None:
    assert folded(folded(cleaned(text))) == folded(cleaned(text))


@pytest.mark.slow
def test_cleaning_and_folding_agree_on_every_python_version() -> None:
    """The digest is the same on 3.14 and 3.15, although their Unicode tables differ."""
    digest = sha256()
    for code in (*range(0xD800), *range(0xE000, 0x40000)):
        clean = cleaned(f"a{chr(code)}b")
        digest.update(f"{clean}|{folded(clean)}|{len(re.findall(r'\w+', clean))}\n".encode())
    assert digest.hexdigest()[:16] == "5f54e57e9063e008"


@pytest.mark.parametrize(
    "name",
    ["CоinТеlеgraph", "CoinTe1egraph", "CoinTeIegraph", "C0inTelegraph", "Coin_Telegraph", "ＣoinＴelegraph",
     "Coin\u200bTelegraph", "CoínTélegraph", "CoinTelegraph.", "ϹοιnΤelegraph"],
)  # fmt: skip
def test_lookalike_names_have_the_same_skeleton(name: str) -> None:
    assert name.casefold() != "cointelegraph"
    assert skeleton(name) == skeleton("CoinTelegraph")


def test_letter_pairs_that_resemble_one_letter_have_its_skeleton() -> None:
    assert skeleton("rnarket") == skeleton("market")
    assert skeleton("vvire") == skeleton("wire")


@pytest.mark.parametrize("name", ["CoinTelegram", "Telegraph", "CoinDesk", "РБК", ""])
def test_different_names_have_different_skeletons(name: str) -> None:
    assert skeleton(name) != skeleton("CoinTelegraph")


@pytest.mark.parametrize(
    ("text", "count"),
    [
        ("nothing", 0),
        ("ig\u200bnore pre\u2060vious", 2),
        (f"calm {TAGGED}", 3),
        ("👨\u200d👩\u200d👧 ❤\ufe0f", 0),
        ("\U0001f3f4\U000e0067\U000e0062\U000e0073\U000e0063\U000e0074\U000e007f", 0),
        ("soft\xadware", 0),
    ],
)
def test_counts_hidden_characters_but_not_those_inside_emoji(text: str, count: int) -> None:
    assert hidden_content_score(text) == count


def test_counts_words_that_mix_two_scripts() -> None:
    assert count_mixed_script_words("Вitcoin сrash now") == 2
    assert count_mixed_script_words("Биткоин растёт, bitcoin rises") == 0
