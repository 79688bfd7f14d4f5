"""Google's Gemini API, through pydantic-ai."""

import re

import httpx2
from pydantic_ai.models import Model
from pydantic_ai.models.google import GoogleModel
from pydantic_ai.providers.google import GoogleProvider

from quorum.connectors.models.chat import Json
from quorum.connectors.models.keys import NO_KEY
from quorum.connectors.models.library import LibraryProvider
from quorum.schemas.errors import BookError

_MODEL_ID = re.compile(r"((models|tunedModels)/)?[A-Za-z0-9][A-Za-z0-9._-]*")
"""The id is part of the address, where `cheap/../dear` would call one model at the price of another."""


class GenerateContent(LibraryProvider):
    """A model called through the Gemini API."""

    name = "gemini"
    totals = "usageMetadata"

    def _build_model(self, model_id: str, client: httpx2.AsyncClient) -> Model:
        if not _MODEL_ID.fullmatch(model_id):
            raise BookError("`model_id` is not the name of a model at Gemini; write one such as gemini-3.5-flash")
        if "generation_config" in self._extra:  # the service takes both spellings, so it could replace our limit
            raise BookError("extra_body has `generation_config`; write `generationConfig`")
        url = self._address.url.rstrip("/").removesuffix("/v1beta")
        return GoogleModel(model_id, provider=GoogleProvider(api_key=NO_KEY, base_url=url, http_client=client))

    def _credentials(self) -> dict[str, str]:
        return {"x-goog-api-key": self._address.key}

    def _token_limit(self, reply_tokens: int) -> Json:
        return {"generationConfig": {"maxOutputTokens": reply_tokens}}

    def _own_settings(self, settings: Json) -> Json:
        if effort := settings.pop("reasoning_effort", None):
            settings |= {"thinking": False if effort == "none" else effort, "thinking_summary": False}
        return settings
