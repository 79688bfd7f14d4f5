CREATE FUNCTION ml.calculate_prediction_accuracy(
    symbol text DEFAULT NULL, since timestamptz DEFAULT '-infinity', until timestamptz DEFAULT 'infinity'
) RETURNS TABLE (
    source text,
    book text,
    model text,
    predictions bigint,
    correct bigint,
    accuracy double precision,
    mean_confidence double precision,
    mean_return_pct double precision,
    has_gaps boolean
) LANGUAGE sql STABLE AS $$
    SELECT
        o.source,
        o.book,
        o.model,
        count(*),
        count(*) FILTER (WHERE o.correct),
        avg(o.correct::integer::double precision),
        avg(o.confidence),
        avg(CASE o.action WHEN 'SELL' THEN -o.return_pct ELSE o.return_pct END),
        EXISTS (SELECT FROM ml.gaps g WHERE g.source = o.source)
    FROM ml.prediction_outcomes o
    WHERE (symbol IS NULL OR symbol IN (o.instrument, split_part(o.instrument, '@', 1)))
        AND o.observed_at >= since AND o.observed_at < until
    GROUP BY o.source, o.book, o.model
    ORDER BY o.source, o.book, o.model
$$;

COMMENT ON FUNCTION ml.calculate_prediction_accuracy IS
    'Share of BUY and SELL predictions that the price followed, before costs. Their horizons overlap, so they are not independent samples.';
