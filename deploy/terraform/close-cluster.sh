# Step 2 of "Amazon MSK" in docs/security.md. The brokers' certificates name the first broker's domain with a `*`.
set -euo pipefail
first=${BROKERS%%:*}
cat >/tmp/admin.properties <<END
security.protocol=SASL_SSL
sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="$USERNAME" password="$PASSWORD";
END
exec /opt/kafka/bin/kafka-acls.sh --bootstrap-server "$BROKERS" --command-config /tmp/admin.properties \
    --add --operation All --cluster --topic '*' --group '*' --transactional-id '*' \
    --allow-principal "User:CN=*.${first#*.}" --allow-principal User:admin-a --allow-principal User:admin-b
