apiVersion: v2
name: milena
description: Milena, a server that is compatible with Apache Kafka
type: application
version: 0.8.0
appVersion: 0.8.0
kubeVersion: ">=1.25.0-0"
keywords: [kafka, streaming, queue]
