apiVersion: v2
name: quorum
description: Quorum's workers. Kafka and the lake's bucket must exist already.
version: 0.7.0-dev0
appVersion: 0.7.0.dev0
kubeVersion: ">=1.30.0-0"
