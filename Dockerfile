# Image for a worker or any other `quorum` command: `docker build -t quorum:local .`. It runs as an unprivileged user
# and by default writes only to /tmp. All dependencies are checked against the hashes in the lock.
FROM python:3.14.8-slim-trixie@sha256:a2b82f3c48559aa0a8446d9af49826b6e2b2016f4cd2afabfe6013ec53729170 AS build
# With the commit's time, which `make image` passes, the wheel and the compiled modules are the same in every build.
ARG SOURCE_DATE_EPOCH=315532800
WORKDIR /src
ENV PIP_DISABLE_PIP_VERSION_CHECK=1 PIP_NO_CACHE_DIR=1
RUN python -m venv /opt/quorum
COPY requirements requirements
# Faust has no wheel for ARM. There it is built from its locked source, without a compiler, as pure Python.
RUN pip install --quiet --require-hashes --only-binary :all: -r requirements/image.lock \
    && pip wheel --quiet --require-hashes --no-deps --no-build-isolation --wheel-dir /wheels -r requirements/runtime.lock \
    && /opt/quorum/bin/pip install --quiet --no-index --no-deps /wheels/*.whl
# List the image's Python dependencies in CycloneDX format: /opt/quorum/sbom.cdx.json.
COPY pyproject.toml deploy/sbom.lock ./
RUN python -m venv /opt/sbom \
    && /opt/sbom/bin/pip install --quiet --require-hashes --only-binary :all: -r sbom.lock \
    && /opt/sbom/bin/cyclonedx-py requirements --pyproject pyproject.toml --output-reproducible \
        --output-file /opt/quorum/sbom.cdx.json requirements/runtime.lock
COPY . .
# The commit that logs name; see docs/audit.md. `make image` needs none, because its source names the commit.
ARG QUORUM_COMMIT=
RUN pip wheel --quiet --no-index --no-build-isolation --no-deps --wheel-dir /dist . \
    && /opt/quorum/bin/pip install --quiet --no-index --no-deps /dist/quorum_trading-*.whl

FROM python:3.14.8-slim-trixie@sha256:a2b82f3c48559aa0a8446d9af49826b6e2b2016f4cd2afabfe6013ec53729170
ARG SOURCE_DATE_EPOCH=315532800
RUN useradd --no-log-init --uid 10001 --no-create-home --shell /usr/sbin/nologin quorum \
    && install -d -o quorum -m 700 /trusted
COPY --from=build /opt/quorum /opt/quorum
# The digests of trusted code need a writable folder.
ENV PATH=/opt/quorum/bin:$PATH PYTHONUNBUFFERED=1 PYTHONDONTWRITEBYTECODE=1
# To keep the digests across restarts, mount a volume at /trusted and name it here, as docker-compose.yml does.
ENV QUORUM_TRUST_DIR=/tmp/trusted
ENV QUORUM_TRIAL_LOG=/tmp/trials.sqlite QUORUM_CACHE_DIR=/tmp/cache QUORUM_TOKEN_DIR=/tmp/tokens
# The embedding model of documents is downloaded on first use.
ENV HF_HOME=/tmp/huggingface
# yfinance keeps time zones and Yahoo's cookie there.
ENV XDG_CACHE_HOME=/tmp/cache
USER 10001
WORKDIR /tmp
ENTRYPOINT ["quorum"]
CMD ["--help"]
