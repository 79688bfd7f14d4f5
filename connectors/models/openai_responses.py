"""OpenAI's Responses API, through pydantic-ai. The provider is asked to store nothing."""

import httpx2
from openai import AsyncOpenAI
from pydantic_ai.models import Model
from pydantic_ai.models.openai import OpenAIResponsesModel
from pydantic_ai.providers.openai import OpenAIProvider

from quorum.connectors.models.chat import Json
from quorum.connectors.models.keys import NO_KEY
from quorum.connectors.models.library import LibraryProvider


class Responses(LibraryProvider):
    """A model called through the Responses API."""

    name = "openai-responses"
    totals = "response"

    def _build_model(self, model_id: str, client: httpx2.AsyncClient) -> Model:
        url = self._address.url.removesuffix("/responses")
        version = self._address.api_version
        query = {"api-version": version} if version else None
        sdk = AsyncOpenAI(api_key=NO_KEY, base_url=url, default_query=query, max_retries=0, http_client=client)
        return OpenAIResponsesModel(model_id, provider=OpenAIProvider(openai_client=sdk))

    def _credentials(self) -> dict[str, str]:
        azure = {"api-key": self._address.key} if self._address.api_version else {}
        return {"authorization": f"Bearer {self._address.key}"} | azure

    def _token_limit(self, reply_tokens: int) -> Json:
        return {"max_output_tokens": reply_tokens}

    def _own_settings(self, settings: Json) -> Json:
        if effort := settings.pop("reasoning_effort", None):
            settings["openai_reasoning_effort"] = effort
        # The library would drop these by the model's name. The dialect drops only what the server refuses.
        sampling = {name: settings.pop(name) for name in ("temperature", "top_p") if name in settings}
        return settings | {"extra_body": sampling, "openai_store": False}
