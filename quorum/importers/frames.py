"""Checks the bars of a table in memory, and defines their instruments, by the same functions as an import of files."""

from typing import NamedTuple

import pyarrow as pa

from quorum.archive.catalog import Catalog
from quorum.archive.import_report import ImportReport
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.clues import of_vendor
from quorum.importers.files.column_mapping import pick
from quorum.importers.files.import_checks import check_source
from quorum.importers.files.market import market_batch
from quorum.importers.files.raw_tables import ROW, decoded
from quorum.importers.files.run import examined, testify
from quorum.importers.files.settings import ImportSettings
from quorum.importers.files.vendors import vendor_of
from quorum.importers.files.versions import Source
from quorum.importers.instruments.evidence import ImportEvidence
from quorum.importers.instruments.sample import DataSample
from quorum.schemas.errors import ArchiveError

NAME = "bars"
"""What messages call the table, and the symbol of one that has none."""


class CheckedBars(NamedTuple):
    """The valid bars of a table, and what they show about their instruments."""

    batch: ImportBatch
    source: Source
    origins: pa.Table
    """`ROW`, `key` and `number` of every bar that was read, also of those that were then dropped."""
    catalog: Catalog
    samples: dict[str, DataSample]


def checked_bars(table: pa.Table, digest: str, settings: ImportSettings) -> CheckedBars:
    """Return a table's bars in the archive's columns. `digest` identifies the table. Raises ArchiveError."""
    batch = ImportBatch(settings, ImportReport(source=NAME, path=NAME, source_sha256=digest, kind="bars"))
    try:
        table = decoded(table)
        batch.vendor = vendor_of(NAME, table)
        batch.told = of_vendor(batch.vendor)
        market_batch(pick(table, batch), batch)
    except ArchiveError as error:
        error.in_file(NAME)
        raise
    except pa.ArrowException as error:
        raise ArchiveError(f"{NAME}: cannot be read: {error}") from None

    origins = batch.table.select([ROW, "key", "number"])
    source = examined(batch)
    check_source(batch.report, settings)

    evidence = ImportEvidence(settings.define)
    testify(batch, evidence)
    catalog = Catalog()
    evidence.enter(catalog)
    return CheckedBars(batch, source, origins, catalog, evidence.samples)
