"""What Quorum changes in Faust and its client, aiokafka."""
