"""The reconciling core, which is to replace the handlers beside it. Start reading at `step`; see decision 25."""
