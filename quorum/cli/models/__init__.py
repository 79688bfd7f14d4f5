"""`quorum models`: test, record, train and promote the models that vote."""
