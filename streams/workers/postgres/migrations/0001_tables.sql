CREATE TABLE ml.sources (
    source text PRIMARY KEY,
    origin text NOT NULL, -- the digest of a run's log, or the ids of the Kafka topics
    updated_at timestamptz NOT NULL DEFAULT now()
);

CREATE TABLE ml.offsets (
    source text NOT NULL,
    topic text NOT NULL,
    partition integer NOT NULL,
    next_offset bigint NOT NULL,
    PRIMARY KEY (source, topic, partition)
);

-- Parts of the log that the tables lack.
CREATE TABLE ml.gaps (
    source text NOT NULL,
    place text NOT NULL,
    reason text NOT NULL,
    PRIMARY KEY (source, place)
);

-- One row per event; a column takes the event's field of the same name. There are no foreign keys, because topics are
-- read independently: an outcome may arrive before its prediction.

CREATE TABLE ml.llm_predictions (
    source text NOT NULL,
    book text NOT NULL,
    id text NOT NULL,
    type text NOT NULL,
    seq bigint NOT NULL,
    cause text,
    observed_at timestamptz NOT NULL,
    instrument text NOT NULL,
    question text NOT NULL,
    model text NOT NULL,
    model_version text,
    action text,
    confidence double precision,
    stop_price double precision,
    target_price double precision,
    horizon_ms bigint,
    reasoning text,
    reason text,
    prompt_tokens bigint NOT NULL,
    reply_tokens bigint NOT NULL,
    cost_usd numeric NOT NULL,
    latency_ms bigint NOT NULL,
    event jsonb NOT NULL,
    PRIMARY KEY (source, book, id)
);
CREATE INDEX ON ml.llm_predictions (instrument, observed_at);

CREATE TABLE ml.prediction_outcomes (
    source text NOT NULL,
    book text NOT NULL,
    id text NOT NULL,
    type text NOT NULL,
    seq bigint NOT NULL,
    cause text,
    observed_at timestamptz NOT NULL,
    instrument text NOT NULL,
    prediction text NOT NULL,
    model text NOT NULL,
    action text NOT NULL,
    confidence double precision NOT NULL,
    horizon_ms bigint NOT NULL,
    return_pct double precision NOT NULL,
    correct boolean NOT NULL,
    event jsonb NOT NULL,
    PRIMARY KEY (source, book, id)
);
CREATE INDEX ON ml.prediction_outcomes (instrument, observed_at);
CREATE INDEX ON ml.prediction_outcomes (prediction);

CREATE TABLE ml.llm_decisions (
    source text NOT NULL,
    book text NOT NULL,
    id text NOT NULL,
    type text NOT NULL,
    seq bigint NOT NULL,
    cause text,
    observed_at timestamptz NOT NULL,
    instrument text NOT NULL,
    question text,
    action text,
    confidence double precision,
    votes jsonb,
    consensus text,
    mode text,
    target text,
    price double precision,
    reason text,
    event jsonb NOT NULL,
    PRIMARY KEY (source, book, id)
);
CREATE INDEX ON ml.llm_decisions (instrument, observed_at);

CREATE TABLE ml.risk_events (
    source text NOT NULL,
    book text NOT NULL,
    id text NOT NULL,
    type text NOT NULL,
    seq bigint NOT NULL,
    cause text,
    observed_at timestamptz NOT NULL,
    instrument text,
    proposal text,
    side text,
    quantity numeric,
    price numeric,
    clamps jsonb,
    limit_name text,
    limit_value text,
    value text,
    operator text,
    reason text,
    event jsonb NOT NULL,
    PRIMARY KEY (source, book, id)
);
CREATE INDEX ON ml.risk_events (book, observed_at);
