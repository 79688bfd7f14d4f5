from tests.support.few_authorities import few_authorities, one_authority  # noqa: F401 - fixtures
