"""The commands of `quorum models`, in the order of its help."""

import typer

from quorum.cli.models import arena, calibration, configured, dataset, record, train, versions

commands = typer.Typer(help="Test, record and compare models; train your own, and introduce it in stages.")
commands.command("list")(configured.listed)
commands.command("test")(configured.try_each)
commands.command("record")(record.record)
commands.command("arena")(arena.arena)
commands.command("calibration")(calibration.calibration)
commands.command("dataset")(dataset.export)
commands.command("register")(versions.add_version)
commands.command("accept")(versions.accept)
commands.command("promote")(versions.promote)
commands.command("demote")(versions.demote)
commands.add_typer(train.commands, name="train")
