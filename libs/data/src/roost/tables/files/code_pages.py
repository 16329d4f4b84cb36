"""Detecting the code page of non-UTF-8 text by checking which one yields a plausible language.

Excel writes the system's code page. Often only a few words have non-ASCII letters, so detectors
based on byte frequencies mistake German for Chinese. Scoring whole words is more reliable.
"""

import codecs
import re
from collections.abc import Collection
from dataclasses import dataclass
from typing import Final

# The non-ASCII letters of each language, most frequent first.
_WEST: Final = (
    *("äüöß", "éèàêçôîûùâëïœ", "óíáéñúü", "ãçéáóíêõâúà", "àèùòéì", "äöåé", "øåæéö", "éëïóöü"),
    *("áíóúéöæðþý", "àèéíòóúüç"),
)
_CENTRAL: Final = (
    *("łąężóśćńź", "íáéěřčžšýůúťňďó", "áéöóőíüúű", "ăîşţâ", "čšžćđ", "áíéčžýšťúľôňäďóŕĺ"),
)
_BALTIC: Final = ("ėšįžųūąęč", "āīēšūņļžķģč", "õäüöšž")
_CYRILLIC: Final = ("оеаинтсрвлкмдпуяыьгзбчйхжшюцщэфъё", "оанивітерсклудмпязьбгйчхцжюїєшфщґ")
_GREEK: Final = ("αοιετσνηυρπκμλςωόίάέγδήχθύφβώξζψϊ",)
_HEBREW: Final = ("יוהלאתרמבשנחדקעםפטןצגסכזךףץ",)
_ARABIC: Final = ("اليمنرتوبةدعسفهكقحأجشطصخإىذزئضظغثءؤآ",)
_THAI: Final = ("านรอกเงมยลวดทสต่ี้ัิะปบคหืแจุ์พชูขใไโ็ผธถำึฉซฟภศษณญฐฎฏฑฒฆฌฮฝฤฦ๊๋ๆ",)
_KANA: Final = "".join(map(chr, (*range(0x3041, 0x3097), *range(0x30A1, 0x30FD))))
_HANGUL: Final = (
    "이다의는에을를한가고하지로기서도사은인어대자리그아시나정해부일여스수상들원전과국주장보라만세구면게안"
    "제성되경우동었적없관개용연조신모내생소방위선것물문중학비말행무예니오양불량온습류종배울결합격태값번호날짜압력속높낮음출입단강도"
)
_HAN: Final = (
    "的一是在不了有和人这中大为上个国我以要他时来用们生到作地于出就分对成会可主发年动同工也能下过子说产种面"
    "而方后多定行学法所民得经十三之进着等部度家电力里如水化高自二理起小物现实加量都两体制机当使点从业本去把"
    "性好应开它合还因由其些然前外天政四日那社义事平形相全表间样与关各重新线内数正心反明看原又利比或但质气第"
    "向道命此变条只没结解问意建月公无系情者最立代通并提直题程展五果料位入常文总次品式活设管特件长求老头基资"
    "边流路级少图山接知较组见计别手角期根论运指几九区强放决西被做必先回则任取据处南色光门保治北否异坏故障"
)


@dataclass(frozen=True, slots=True)
class _CodePage:
    """A code page and the languages written in it.

    Attributes:
        codec: The Python codec name.
        name: The common name, for messages.
        languages: The letters of each language.
        prior: The prior score, relative to other code pages.
        leads: For a double-byte code page, the lead bytes of other common characters.
        other: The score of those other characters.
    """

    codec: str
    name: str
    languages: tuple[str, ...]
    prior: float = 0.0
    leads: range = range(0)
    other: float = 0.6

    @property
    def is_latin(self) -> bool:
        """Whether the code page's languages use the Latin script."""
        return self.languages[0] < "\u0250"

    def score_character(self, sign: str, letters: str) -> float:
        """Score a character by its frequency in a language: at most 1, or -1 if it is foreign."""
        rank = letters.find(sign)
        if rank >= 0:
            rare = 0.5 if self.is_latin or self.leads else 0.9
            return 1 - rare * rank / len(letters)
        code = sign.encode(self.codec) if self.leads else b""
        return self.other if len(code) > 1 and code[0] in self.leads else -1.0


_LEGACY_PRIOR: Final = -0.4
CODE_PAGES: Final = {
    page.codec: page
    for page in (
        _CodePage("cp1252", "Windows-1252", _WEST, 0.35),
        _CodePage("cp1250", "Windows-1250", _CENTRAL),
        _CodePage("cp1251", "Windows-1251", _CYRILLIC),
        _CodePage("cp1253", "Windows-1253", _GREEK),
        _CodePage("cp1254", "Windows-1254", ("\u0131üşğçöi\u0307",)),
        _CodePage("cp1257", "Windows-1257", _BALTIC),
        _CodePage("cp932", "Shift-JIS", (_KANA, _HAN), leads=range(0x88, 0x98)),
        _CodePage("cp949", "EUC-KR", (_HANGUL,), leads=range(0xB0, 0xC9), other=0.3),
        _CodePage("gb18030", "GB 18030", (_HAN,), leads=range(0xB0, 0xD8)),
        _CodePage("big5", "Big5", (_HAN,), leads=range(0xA4, 0xC7)),
        _CodePage("cp1255", "Windows-1255", _HEBREW, -0.1),
        _CodePage("cp1256", "Windows-1256", _ARABIC, -0.1),
        _CodePage("cp874", "Windows-874", _THAI, -0.2),
        _CodePage("mac_roman", "Mac Roman", _WEST, _LEGACY_PRIOR),
        _CodePage("cp850", "DOS 850", _WEST, _LEGACY_PRIOR),
        _CodePage("iso8859_2", "ISO 8859-2", _CENTRAL, _LEGACY_PRIOR),
        _CodePage("cp852", "DOS 852", _CENTRAL, _LEGACY_PRIOR),
        _CodePage("cp866", "DOS 866", _CYRILLIC, _LEGACY_PRIOR),
        _CodePage("koi8_r", "KOI8-R", _CYRILLIC, _LEGACY_PRIOR),
        _CodePage("iso8859_5", "ISO 8859-5", _CYRILLIC, _LEGACY_PRIOR),
        _CodePage("cp855", "DOS 855", _CYRILLIC, _LEGACY_PRIOR),
        _CodePage("mac_cyrillic", "Mac Cyrillic", _CYRILLIC, -0.1),
        _CodePage("iso8859_7", "ISO 8859-7", _GREEK),
        _CodePage("euc_jp", "EUC-JP", (_KANA,), -0.1, leads=range(0xB0, 0xD0)),
    )
}
"""The code pages by Python codec name. Earlier entries win ties."""
_WORD: Final = re.compile(r"[A-Za-z\u0080-\u2fff\u3040-\ufeff\uff5f-\uffff]+")
"""Matches runs of ASCII letters and non-ASCII characters, except East Asian punctuation."""
_PHRASE: Final = re.compile(r"[^\x00-\x7f]{5}")
"""Matches East Asian prose, which has no spaces and may include rare characters and English."""
_MIN_BYTES_TO_REJECT: Final = 200
_FULL_EVIDENCE: Final = 40
"""The number of distinct words above which the priors lose weight."""
_QUOTES: Final = "«»\u2013\u2014\u2018\u2019\u201a\u201c\u201d\u201e\u2039\u203a…•№\u00a0"
_SIGNS: Final = _QUOTES + "°€£¥²³µ½¼¾§‰±×®©™ªº¿¡"
"""Symbols that appear next to numbers and words in any language."""
_LATIN_RUN: Final = re.compile(r"[^\x00-\x7f]{4}|^[^\x00-\x7f]{2,3}$")
"""Matches letter runs that are implausible in Latin scripts. `_ENGLISH` is for other scripts."""
_ENGLISH: Final = re.compile("[A-Za-z]")


def rank_code_pages(text: bytes, known: Collection[str]) -> list[str]:
    """Return the possible code pages of a text, most likely first; empty if none is plausible.

    Args:
        text: Some lines of the text. The last one may be truncated.
        known: Column names, or other words that the text probably contains.
    """
    scores: dict[str, float] = {}
    evidence = len(set(re.findall(rb"[A-Za-z]?[\x80-\xff]+[A-Za-z]*", text)))
    prior_weight = _FULL_EVIDENCE / max(evidence, _FULL_EVIDENCE)
    for codec, page in CODE_PAGES.items():
        try:
            decoded = codecs.getincrementaldecoder(codec)().decode(text)
        except UnicodeDecodeError:
            continue
        words = {word.strip(_QUOTES) for word in _WORD.findall(decoded)}
        words = {word for word in words if not _is_english(word)}
        has_known = sum(word in decoded for word in known if not word.isascii())
        likeness = max(_language_score(words, letters, page) for letters in page.languages)
        scores[codec] = has_known * 10 + likeness + page.prior * prior_weight
    non_ascii = len(text) - len(text.decode("ascii", errors="ignore"))
    if non_ascii > max(_MIN_BYTES_TO_REJECT, len(text) / 3) and max(scores.values()) < 0:
        return []
    return sorted(scores, key=lambda codec: -scores[codec])


def _is_english(word: str) -> bool:
    """Return whether a word is ASCII, apart from symbols before or after it."""
    is_beside = len(word) == 1 or word[:1].isascii() or word[-1:].isascii()
    return word.isascii() or (is_beside and word.strip(_SIGNS).isascii())


def _language_score(words: Collection[str], letters: str, page: _CodePage) -> float:
    """Score how well words match a language: at most 1, which is also the score of no words."""
    fits = [_word_score(word, letters, page) for word in words]
    return sum(fits) / len(fits) if fits else 1.0


def _word_score(word: str, letters: str, page: _CodePage) -> float:
    if page.leads and _PHRASE.search(word):
        signs = [sign for sign in word if not sign.isascii()]
        return sum(page.score_character(sign, letters) for sign in signs) / len(signs)
    if len(word) > 1 and (_LATIN_RUN if page.is_latin else _ENGLISH).search(word):
        return -1.0
    word = word.strip(_SIGNS) if page.is_latin else word
    if word not in (word.lower(), word.upper()) and not word.istitle():
        return -1.0
    scores = [
        page.score_character(character, letters)
        for character in word.lower()
        if not character.isascii()
    ]
    return sum(scores) / len(scores) if scores and min(scores) > 0 else -1.0
