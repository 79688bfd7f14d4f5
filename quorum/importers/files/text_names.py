"""The names that files of news and posts give their columns, most likely first. Nested fields are joined by `_`."""

PUBLISHED = """
    ts published_at published published_utc published_date published_on published_time publish_date publish_time
    publication_date pub_date pub_time time_published date_published provider_publish_time web_publication_date
    created_utc created_at tweet_created_at tweet_created posted_at post_date post_time created create_time seendate
    发布时间 发表时间 发帖时间 发布日期 發布時間 發佈時間 公告日期 時間 日時 投稿日時 配信日時 작성일 등록일 일시
"""
KEY = """
    key instrument symbol symbols ticker tickers stock_symbol ticker_symbol stock_ticker related_tickers
    ticker_sentiment ts_code stock_code stock_id 股票代码 证券代码 代码 股票代號 銘柄コード コード 종목코드 тикер
    stock stocks coin coins currencies asset stock_name company company_name 股票名称 종목명
"""
POSSIBLE_KEY = "related code entities ric query search_query search_term keyword 关键词 group"
"""Names of a column that has the keys only if its values look like symbols."""
SOURCE = """
    source_name source source_title publisher_name publisher provider_display_name provider site source_domain domain
    publication outlet press src 文章来源 来源 來源 媒体 配信元 언론사 정보제공 출처 источник quelle fuente fonte kaynak
    sumber nguồn
"""
IN_SOURCE = """
    source publisher provider broker institution agency newspaper journal media medium channel org_?s?name 机构 機構
    券商 来源 來源 媒体 媒體 出处 出處 提供 発行 新聞社 メディア 언론 매체 신문 증권사 기관 издание агентство zeitung
    herausgeber medio periódico periodico jornal veículo veiculo portal testata gazete źródło
"""
"""Patterns in the name of a column that has the publishers only if its values look like names."""
OF_FORUMS = "subreddit selftext upvote_ratio comms_num link_flair_text"
AUTHOR = """
    author author_username user_screen_name user_username screen_name handle username user user_name author_name
    nickname user_nickname nick display_name 作者 用户名 用户昵称 昵称 暱稱 博主 发布者 投稿者 작성자 글쓴이 닉네임
    автор autor auteur usuario user_id author_id
"""
REPOSTS = """
    retweets retweet_count retweets_count nretweets public_metrics_retweet_count reposts repost_count reposts_count
    repost_num repost reblogs_count share_count forward_count 转发数 转发量 转发 轉發數
"""
TITLE = """
    title headline headlines titles heading headline_text headline_main web_title 标题 新闻标题 公告标题 標題 新聞標題
    タイトル 見出し 제목 뉴스제목 기사제목 заголовок titel überschrift schlagzeile título titulo titular manchete titre
    titolo başlık baslik judul tytuł tiêu_đề
"""  # noqa: RUF001
POST = """
    extended_tweet_full_text full_text text tweet tweets tweet_text rawcontent raw_content content body selftext
    message comment post 内容 正文 微博正文 评论内容 內容 內文 本文 내용 본문 текст texto texte
    testo inhalt contenido conteúdo içerik
"""
ARTICLE = """
    summary description abstract snippet teaser news article story 新闻内容 摘要 概要 요약 новость описание resumen
    resumo noticia descripción descripcion descrição descricao beschreibung
"""
URL = "url link permalink canonical_url_url web_url href 新闻链接 链接 网址 連結 링크 ссылка enlace"
