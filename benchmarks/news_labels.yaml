# For `python -m benchmarks.news`. All entries are model-labelled, and were made before the rules that they measure.

# The three most important stories of 20 days (UTC), each as a pattern that finds its headlines. One day is the night of
# Alphabet's results. The others were drawn at random among the days of 2026 with 20 or more headlines on the company.
stories:
  GOOGL 2026-02-04: ["capital spending|capex|rise in 2026 spending", "results paint|Revenue Up 48|Revenue Soars|earnings beat", "India expansion"]
  NVDA 2026-02-08: ["Through the Roof|rise by 8 per cent", "Tower", "Goldman Sachs revamps"]
  AMZN 2026-02-05: ["capital spending", "Beats On Revenue|Bottom Line Rises", "German anti"]
  NVDA 2026-01-06: ["Rubin|Rueben|faster AI chips", "self - driving (cars|AI)|autonomous vehicles|robotaxi", "ByteDance"]
  GOOGL 2026-01-13: ["Siri|deal with Apple|Apple teams up", "4 (-\\s)?(trillion|tln)|\\$4T", "Elon Musk Slams"]
  NVDA 2026-01-28: ["H200", "CoreWeave", "HBM4"]
  TSLA 2026-01-30: ["SpaceX", "Model [SX]|Two Iconic Models", "profit tanked|Diminished Profit"]
  GOOGL 2026-02-05: ["capex|capital (spending|expenditure)|AI spending|2026 spending", "400 ?(billion|bn|bil|B\\b)", "drags|stock fell|Declines 5|slipping|hit Wall Street"]
  GOOGL 2026-02-11: ["100 - year|century|debt raise", "Wiz", "AI Shopping"]
  AAPL 2026-01-12: ["Siri|Gemini", "source code", "Smartphone Lead"]
  GOOGL 2026-01-08: ["(overtakes|passes|past|beats|more than) Apple", "Gmail", "Outperform Rating"]
  AAPL 2026-01-30: ["143 . 8|iPhone sales|record earnings|earnings beat", "enough chips|memory cost", "premium iPhone launches"]
  NVDA 2026-02-26: ["record (quarter|revenue|\\$68)|68 billion|smashes|stellar", "q1 (sales|guide|outlook|2027)|guidance", "H200"]
  GOOGL 2026-02-10: ["bond|century", "Chip Tariffs", "Waymo"]
  AMZN 2026-02-09: ["STMicro", "200 Billion|Burning Through Cash", "AWS Growth Doubling"]
  NVDA 2026-01-07: ["H200|Chinese Demand", "Vera Rubin", "500 ?B(illion)? (AI Visibility|Market)"]
  META 2026-01-13: ["10 %|layoffs|slash", "China Probes", "glasses"]
  META 2026-01-28: ["Q4 (revenue|results though|earnings beat|earnings report)|60B Revenue", "Corning|175 - year", "addiction"]
  AMZN 2026-01-28: ["16 ?, ?000", "shutter Go|Fresh and Go|physical stores|Grocery Expansion", "UPS (to|looks)"]
  GOOGL 2026-01-12: ["Siri|Apple Future AI", "4 ?(trillion|tn|tln)", "Walmart"]

# Of the 100 headlines that the benchmark draws from the other days, those that concern the company that was searched.
about_the_company: [14, 17, 27, 42, 50, 51, 53, 55, 59, 60, 64, 67, 68, 69, 76, 78, 80, 84, 87, 92, 93, 95]
