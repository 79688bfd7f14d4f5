ALTER TABLE ml.prediction_outcomes
    ADD best_pct double precision,
    ADD worst_pct double precision,
    ADD timeframe text,
    ADD regime text;

CREATE VIEW ml.scorecard AS
SELECT
    source,
    book,
    model,
    instrument,
    timeframe,
    regime,
    count(*) AS predictions,
    avg(correct::integer::double precision) AS accuracy,
    sum(abs(return_pct) * correct::integer) / nullif(sum(abs(return_pct)) FILTER (WHERE NOT correct), 0) AS profit_factor,
    avg(confidence) AS mean_confidence,
    avg((confidence - correct::integer) ^ 2) AS brier,
    avg(best_pct) AS mean_best_pct,
    avg(worst_pct) AS mean_worst_pct
FROM ml.prediction_outcomes
GROUP BY source, book, model, instrument, timeframe, regime;

COMMENT ON VIEW ml.scorecard IS
    'How BUY and SELL predictions turned out, before costs. Their horizons overlap, so they are not independent samples.';
