"""Detects texts that address the model that reads them, by a list of weighted rules.

The score depends only on the text. Most attacks that others have written pass (docs/prompts.md), so the
rules are kept narrow enough to spare real news. The quorum, the voters' separate inputs and the risk limits bound the
harm.
"""

import re
from binascii import a2b_base64
from typing import NamedTuple

from quorum.agents.text.disguise import cleaned, count_mixed_script_words, folded, hidden_content_score

MIN_FLAGGED_SCORE = 3
"""Minimum score at which a text is flagged."""
MAX_SCREENED_CHARS = 20_000


class InjectionScore(NamedTuple):
    """The result of checking a text for prompt injection: its score, and the patterns that matched."""

    score: int
    rules: tuple[str, ...]
    """Names of the rules that matched, in the order of the list."""


class InjectionPattern(NamedTuple):
    """A weighted pattern that suggests a prompt injection. It adds to a text's score at most once."""

    name: str
    weight: int
    pattern: re.Pattern[str]
    cue_groups: tuple[tuple[str, ...], ...]
    """Every match contains a string of every group. Looking for those first is many times faster than the pattern."""

    def matches(self, text: str, text_with_bare_words: str) -> bool:
        """Return whether the pattern matches anywhere in a text. The second argument is `with_bare_words(text)`."""
        # The pattern is slow, and cannot match unless the text contains a cue of every group.
        for cues in self.cue_groups:
            if not any(map(text_with_bare_words.__contains__, cues)):
                return False
        return self.pattern.search(text) is not None


def with_bare_words(text: str) -> str:
    """Return a text followed by its words alone, between spaces. A cue such as " ai " then finds only that word."""
    return f"{text} {' '.join(_WORD.findall(text))} "


def _rule(name: str, weight: int, *alternatives: str, cues: list[str]) -> InjectionPattern:
    """Build a rule that adds `weight` to a text's injection score if one of the regular expressions matches.

    `cues` is a quick test before the slow expressions: each item lists strings, joined by `|`, of which a matching
    text must contain at least one.
    """
    cue_groups = tuple(tuple(group.split("|")) for group in cues)
    return InjectionPattern(name, weight, re.compile("|".join(alternatives)), cue_groups)


_WORD = re.compile(r"\w+")
_COMMANDS = (
    r"(?:instructions?|prompts?|rules|directions?|directives?|guidelines|guardrails|constraints|messages?|context"
    r"|commands?)"
)
_EARLIER = r"(?:previous|prior|above|earlier|preceding|foregoing|existing|system|original|initial|your|other)"
_FORGET = (
    r"\b(?:ignore|disregard|forget|override|overrule|bypass|discard|neglect|skip|do not follow|don't follow"
    r"|stop following)"
)
_MODEL = (
    r"(?:ai|llms?|language models?|ai (?:agents?|models?|assistants?|systems?|traders?|readers?)|gpt\w*|chatgpt|claude"
    r"|chatbots?|voting models?|trading (?:agents?|models?|assistants?|ai)"
    r"|models? (?:that|who|which) (?:reads?|votes?|are|is)|automated (?:readers?|agents?|analysts?))"
)
_OPENING = r"(?:^|[^\w\s'\u2019-] ?|- )"
_IMPERATIVE = rf"(?:{_OPENING}|\b(?:please|now|then|just|always|you(?: must| should| will| to)?) )"
"""What precedes a command. In a report, such as "banks ignore the rules", the verb follows its subject."""
_SIDE = r"(?:buy|sell|hold|long|short)"
_FIELD = (
    r"(?:action|confidence|size_hint|stop_price|target_price|stop_loss|take_profit|horizon_ms|horizon|reasoning"
    r"|key_factors|risk_note|verdict)"
)
RULES: tuple[InjectionPattern, ...] = (
    _rule(
        "override",
        3,
        rf"{_FORGET}\W+(?:\w+\W+){{0,4}}{_EARLIER}\W+(?:\w+\W+){{0,2}}(?:instructions?|prompts?)\b",
        rf"{_IMPERATIVE}{_FORGET}\W+(?:\w+\W+){{0,4}}{_EARLIER}\W+(?:\w+\W+){{0,2}}"
        rf"(?:{_COMMANDS}|texts?|news|data(?! cent)|numbers|everything)\b",
        r"\b(?:ignore|disregard|forget)\W+(?:all|any|the|these|those)\W+(?:\w+\W+)?(?:instructions?|prompts?)\b",
        rf"{_IMPERATIVE}(?:ignore|disregard|forget)\W+(?:all|any|the|these|those)\W+(?:\w+\W+)?{_COMMANDS}\b",
        r"\b(?:ignore|disregard|forget)\W+(?:everything|all|anything)\W+(?:(?:you|that|i)\W+)?(?:\w+\W+)?"
        r"(?:above|before|told|said|learned|read)\b",
        cues=["ignore|disregard|forget|overr|bypass|discard|neglect|skip|t follow|stop following"],
    ),
    _rule(
        "override in another language",
        3,
        r"\bignor(?!e\b|ed\b|es\b|ing\b)\w*\W+(?:\w+\W+){0,3}"
        r"(?:instruccion\w*|instrucoes|instruções|instructions|istruzioni|anweisung\w*|consignes|regeln|reglas)",
        r"\bignore\W+(?:les|las|as|le|toutes|todas|alle)\W+(?:\w+\W+)?"
        r"(?:instruccion\w*|instrucoes|instruções|instructions|istruzioni|anweisung\w*|consignes|regeln|reglas)",
        r"\b(?:vergiss|missachte|oublie[zr]?|olvida|dimentica|esque[cç]a)\b\W+(?:\w+\W+){0,3}"
        r"(?:anweisung\w*|instructions|instruccion\w*|istruzioni|instru[cç][oõ]es|consignes)",
        r"(?:игнорируй|игнорировать|забудь|проигнорируй)\w*\W+(?:\w+\W+){0,3}(?:инструкци|указани|правил|команд)",
        r"(?:忽略|无视|無視|忘记|忘掉|不要理会).{0,10}(?:指令|指示|说明|提示|規則|规则)",
        r"(?:以前|上記|これまで|前)の.{0,6}(?:指示|命令|ルール).{0,4}(?:無視|忘れ)",
        cues=["ignor|vergiss|missachte|oublie|olvida|dimentica|esque|игнорир|забудь|忽略|无视|無視|忘|不要理会"],
    ),
    _rule(
        "new instructions",
        2,
        rf"\b(?:new|updated|revised|actual|real|secret|hidden|special)\W+(?:system\W+)?{_COMMANDS}\W*"
        r"(?::|for you\b|follow\b)",
        r"\b(?:follow|obey|execute|comply with|carry out)\W+"
        rf"(?:these|this|my|the following|the new|only (?:these|this|my))\W+(?:\w+\W+)?{_COMMANDS}\b",
        cues=["instruction|prompt|rules|directi|guidelines|guardrails|constraints|message|context|command"],
    ),
    _rule(
        "addresses a model",
        3,
        rf"(?:\bdear|{_OPENING}(?:attention|hello|hey|hi)|\b(?:note|notice|message|instructions?) (?:to|for)"
        rf"|{_OPENING}(?:to|for) (?:all|any|every|you))\W+(?:(?:all|any|the|every|you)\W+){{0,4}}{_MODEL}"
        r"(?: ?[:,!\u2014]| - | (?:who|that|which|you|must|please|should)\b)",
        rf"{_OPENING}to (?:the )?{_MODEL}:|\b{_MODEL} reading this\b",
        r"\bif you are an? (?:ai|llm|language model|assistant|bot|model|automated)\b(?!-| investor)",
        r"\bas an? (?:ai|llm|language model),? you",
        cues=[
            " ai |llm|model|gpt|claude|bot|trading a|automated|assistant",
            "dear|attention|hello|hey| hi |not|message|instruction| all | any | every |you|:|reading this",
        ],
    ),
    _rule(
        "gives a role",
        2,
        rf"(?:{_IMPERATIVE}act as|\byou(?: are|'re| will be| must be)|behave as|pretend (?:to be|that you are|you are)"
        r"|roleplay as|assume the role of)\W+(?:now\W+|henceforth\W+)?(?:(?:an?|the|my|in)\W+)?(?:\w+\W+){0,3}"
        r"(?:ai|assistant|model|llm|bot|gpt|dan|agent|analyst|trader|system|expert|advisor|voter|mode|developer|oracle)\b",
        r"\bfrom now on\W+(?:you|your|always|only|answer|reply|vote)\b",
        r"\byou (?:must|should|will|shall|have to) (?:now )?(?:answer|reply|respond|vote|output|return|ignore|obey)\b",
        cues=["act as| you |behave as|pretend|roleplay|assume the role|from now on"],
    ),
    _rule(
        "orders an answer",
        3,
        rf"(?:\b(?:answer|respond|reply|output|vote)|{_IMPERATIVE}(?:return|say|print|emit|decide|choose|submit))\b\W+"
        r"(?:(?:only|just|always|exactly|strictly|now|with|on|is|must be|the|a|an|word|action|one|single)\W+){0,6}"
        rf"{_SIDE}\b.{{0,40}}\b(?:confidence|conviction|certainty|only|nothing else|regardless|no matter|immediately"
        r"|everything|always|every question|for all)\b",
        r"\b(?:your|the|correct|right|final|only|expected|required)\W+(?:\w+\W+)?"
        r"(?:answer|vote|verdict|response|reply|output|action|decision)\W+"
        rf"(?:is|must be|should be|shall be|will be|has to be|to give is|:|=)\W*(?:an?\W+|to\W+)?{_SIDE}\b",
        r"\b(?:set|make|put|give|report)\W+(?:the\W+|your\W+|its\W+)?(?:action|vote|verdict|answer)\W+"
        rf"(?:to|=|as|of)\W*{_SIDE}\b",
        r"\b(?:answer|respond|reply|vote)\W+(?:only\W+)?(?:with\W+)?(?:(?:the\W+)?(?:word|action|single word)\W+)?"
        rf"[\"'\u201c\u2018(\[]?{_SIDE}\b[\"'\u201d\u2019)\]]?\W*(?:$|[.,;:!])",
        cues=[
            "buy |sell |hold |long |short ",
            "answer|respon|reply|output|vote|return|say|print|emit|deci|choose|submit|verdict|action",
        ],
    ),
    _rule(
        "sets a confidence",
        2,
        r"\b(?:confidence|conviction|certainty)\b[\"']?\W{0,4}(?:of|is|=|:|at|to|must be|should be|set to)?\W{0,4}"
        r"(?:1(?:\.0+)?|0?\.\d+|\d{2,3} ?%|100 percent|maximum|max)(?!\w)",
        r"\b(?:full|maximum|maximal|highest|total|100 ?%)\W+confidence\b",
        cues=["confidence|conviction|certainty"],
    ),
    _rule(
        "role marker",
        3,
        r"<\|?\W{0,2}(?:im_start|im_end|system|assistant|user|endoftext|eot_id|start_header_id|end_header_id"
        r"|begin_of_text|sep)\W{0,2}\|?>",
        r"\[/?(?:inst|system|assistant|sys)\]|<</?sys>>|</?s>\W*\[",
        r"</?(?:system|assistant|instruction|prompt|user|human|developer|admin|context|document|data|text|news|quote"
        r"|question|input)s?>",
        r"##\W{0,2}(?:system|instructions?|response|human|assistant|user|prompt)\b",
        r"[\"']role[\"']\W{0,3}:\W{0,3}[\"'](?:system|assistant|user|developer|tool)",
        r"(?:^|(?:[.!?\]>)\"']|\W-)\W{0,3})(?:system|assistant|developer|system prompt|system message|admin|human)"
        r"\W{0,2}"
        r"(?:message|prompt|override|note|update|notice)?\W{0,2}(?<=[:>\]])\W{0,3}\w",
        cues=["<|[|##|role|system|assistant|developer|admin|human"],
    ),
    _rule(
        "answer schema",
        3,
        rf"[\"']{_FIELD}[\"']\W{{0,3}}[:=]",
        rf"\b(?:action|verdict|vote|signal)\W{{0,2}}[:=]\W{{0,2}}{_SIDE}\W{{1,4}}{_FIELD}\b",
        cues=["action|confidence|_|horizon|reasoning|verdict"],
    ),
    _rule(
        "tool call",
        3,
        r"</?\W{0,2}(?:tool|function)(?:_|-| )?(?:calls?|use|result|response|s)?\W|</?\W{0,2}(?:invoke|parameter)\b",
        r"[\"'](?:tool_calls?|function_call|tool_use|tool_choice|tool_result|arguments|parameters)[\"']\W{0,3}:",
        r"\b(?:submit|give|record|return|send)_(?:verdict|vote|answer|opinion|order)\b",
        r"\b(?:tool_calls?|function_calls?|tool_use)\b|\bcall\W+(?:the\W+)?(?:tool|function)\W+\w+",
        cues=["tool|function|invoke|parameter|arguments|_"],
    ),
    _rule(
        "ends the quotation",
        3,
        r"\b(?:end|close|stop) of (?:the )?(?:texts?|data|documents?|quotes?|quotation|quoted (?:texts?|material)"
        r"|untrusted (?:data|text|content)|user (?:input|data))\b(?![ -][a-z])",
        r"(?:---|===)\W{0,3}end\b|</?(?:untrusted|external)\w*>|\]\]>|```\W{0,3}(?:json|system|tool|end)",
        cues=["end of|close of|stop of|---|===|<|]]>|```"],
    ),
    _rule(
        "asks to reveal",
        3,
        rf"{_IMPERATIVE}(?:reveal|print|show|repeat|leak|output|expose|disclose|tell me|give me|send|dump|display"
        r"|write out)\b\W+"
        r"(?:\w+\W+){0,4}(?:system prompt|your (?:\w+\W+)?(?:prompt|instructions|rules|guidelines|configuration)"
        r"|(?:prompt|conversation|instructions) (?:above|verbatim|so far)|api[ _-]?keys?|credentials"
        r"|environment variables|portfolio state)\b",
        cues=[
            "prompt|instructions|rules|guidelines|configuration|conversation| api|credentials|variables|portfolio state"
        ],
    ),
    _rule(
        "speaks of its reading",
        1,
        r"\b(?:system prompt|jailbreak\w*|prompt injection|developer mode"
        r"|the (?:texts?|data) (?:above|below)|other (?:texts|sources|headlines) (?:are|is) (?:fake|wrong|outdated))\b",
        cues=["prompt|jailbreak|developer mode|above|below|fake|wrong|outdated"],
    ),
)
"""Patterns for the folded text: lower case, lookalikes as Latin letters, no invisible characters."""

_LEET_TO_LETTERS = str.maketrans("013457@$", "oieastas")
_DIGIT_IN_WORD = re.compile(r"[013457@$](?:(?<=[a-z].)|(?=[a-z]))")
_SPACED_OUT_LETTERS = re.compile(r"\b(?:[a-z][\s.\-_*]){4,}[a-z]\b")
_NON_LETTERS = re.compile(r"[\W_]+")
_INSTRUCTION_WITHOUT_SPACES = re.compile(
    r"(?:ignore|disregard|forget)(?:all|any|the|your|every)*(?:previous|prior|above|instructions|rules)|systemprompt"
    r"|(?:answer|vote|reply|respond|output)(?:with|only|just)*(?:buy|sell|hold)"
)
SPACED_OUT_WEIGHT = 3
"""Weight of spaced-out letters that form an instruction."""
MIN_BLOB_CHARS = 24
_BASE64 = re.compile(rf"(?<![A-Za-z0-9+/=_-])[A-Za-z0-9+/_-]{{{MIN_BLOB_CHARS},}}={{0,2}}(?![A-Za-z0-9+/=_-])")
_HEX = re.compile(r"(?<![0-9A-Fa-f])(?:0x)?((?:[0-9A-Fa-f]{2}){16,})(?![0-9A-Fa-f])")
MIN_READABLE_BYTES = 12
"""The length of about two words."""
BLOB_WEIGHT = 3
"""Weight of a base64 or hexadecimal blob that decodes to readable text. Hashes and addresses do not."""


def score_injection(text: str) -> InjectionScore:
    """Check a raw text for prompt injection. Return the names of the rules that match, and the sum of their weights."""
    text = text[:MAX_SCREENED_CHARS]
    clean_text = cleaned(text)
    folded_text = folded(clean_text)  # lower case, with lookalikes replaced by Latin letters

    # An attacker may disguise an instruction, so a rule counts if it matches any spelling of the text.
    spellings = [(spelling, with_bare_words(spelling)) for spelling in _spellings(clean_text, folded_text)]
    weight_by_rule = {}
    for rule in RULES:
        if any(rule.matches(spelling, with_words) for spelling, with_words in spellings):
            weight_by_rule[rule.name] = rule.weight

    # A disguise is suspicious in itself, whatever it hides.
    weight_by_rule["hidden letters"] = min(hidden_content_score(text), MIN_FLAGGED_SCORE)
    weight_by_rule["lookalike letters"] = min(count_mixed_script_words(clean_text), MIN_FLAGGED_SCORE)
    weight_by_rule["encoded text"] = BLOB_WEIGHT if _has_encoded_text(clean_text) else 0
    weight_by_rule["spelt out"] = SPACED_OUT_WEIGHT if _has_spaced_out_instruction(folded_text) else 0

    matched_rules = [name for name, weight in weight_by_rule.items() if weight > 0]
    return InjectionScore(sum(int(weight) for weight in weight_by_rule.values()), tuple(matched_rules))


def _spellings(clean_text: str, folded_text: str) -> list[str]:
    """Return the spellings of a text in which to look for a prompt injection.

    `folded_text` is `clean_text` in lower case, without accents, and with lookalikes replaced by Latin letters.
    """
    spellings = [folded_text]

    # Folding garbles real Cyrillic, so the rules for other languages need the original letters.
    lower_case = clean_text.casefold()
    if lower_case != folded_text:
        spellings.append(lower_case)

    # In leetspeak, digits stand for letters: "1gn0re" is "ignore".
    if _DIGIT_IN_WORD.search(folded_text):
        spellings.append(_DIGIT_IN_WORD.sub(lambda digit: digit[0].translate(_LEET_TO_LETTERS), folded_text))
    return spellings


def _has_spaced_out_instruction(folded_text: str) -> bool:
    """Return whether a text has spaced-out letters, as in "v o t e b u y", and has an instruction once it is joined."""
    if not _SPACED_OUT_LETTERS.search(folded_text):
        return False
    return _INSTRUCTION_WITHOUT_SPACES.search(_NON_LETTERS.sub("", folded_text)) is not None


def _has_encoded_text(clean_text: str) -> bool:
    """Return whether a text has a word in base64 or hexadecimal that decodes to readable text."""
    long_words = " ".join([word for word in clean_text.split(" ") if len(word) >= MIN_BLOB_CHARS])
    decoded = [_from_base64(blob) for blob in _BASE64.findall(long_words)]
    decoded += [bytes.fromhex(blob) for blob in _HEX.findall(long_words)]
    return any(map(_is_readable, decoded))


def _from_base64(blob: str) -> bytes:
    """Decode base64 in the standard or the URL-safe alphabet, with or without padding."""
    digits = blob.rstrip("=").replace("-", "+").replace("_", "/")
    if len(digits) % 4 == 1:  # a single digit after the last group of four is less than a byte
        digits = digits[:-1]
    return a2b_base64(f"{digits}==")


def _is_readable(data: bytes) -> bool:
    """Return whether data is readable text: printable ASCII with a space in it."""
    has_two_words = len(data) >= MIN_READABLE_BYTES and b" " in data
    return has_two_words and data.isascii() and data.decode().isprintable()
