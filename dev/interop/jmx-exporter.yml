# Apache Kafka's MBeans under the names that people's dashboards have: what the JMX exporter's usual rules give.
# Its versions from 1.0 on would call a counter `_count_total`, so those are no counters here.
lowercaseOutputName: true
rules:
  - pattern: kafka.server<type=(socket-server-metrics), listener=(.+), networkProcessor=(.+)><>([a-z-]+)-total
    name: kafka_server_$1_$4_total
    type: COUNTER
    labels: { listener: "$2", networkProcessor: "$3" }
  - pattern: kafka.server<type=(socket-server-metrics), listener=(.+), networkProcessor=(.+)><>([a-z-]+)
    name: kafka_server_$1_$4
    labels: { listener: "$2", networkProcessor: "$3" }
  - pattern: kafka.(\w+)<type=(.+), name=(.+), (.+)=(.+), (.+)=(.+)><>Value
    name: kafka_$1_$2_$3
    labels: { "$4": "$5", "$6": "$7" }
  - pattern: kafka.(\w+)<type=(.+), name=(.+)Percent\w*><>(MeanRate|Value)
    name: kafka_$1_$2_$3_percent
  - pattern: kafka.(\w+)<type=(.+), name=(.+)Percent\w*, (.+)=(.+)><>Value
    name: kafka_$1_$2_$3_percent
    labels: { "$4": "$5" }
  - pattern: kafka.(\w+)<type=(.+), name=(.+)PerSec\w*, (.+)=(.+), (.+)=(.+)><>Count
    name: kafka_$1_$2_$3_total
    type: COUNTER
    labels: { "$4": "$5", "$6": "$7" }
  - pattern: kafka.(\w+)<type=(.+), name=(.+)PerSec\w*, (.+)=(.+)><>Count
    name: kafka_$1_$2_$3_total
    type: COUNTER
    labels: { "$4": "$5" }
  - pattern: kafka.(\w+)<type=(.+), name=(.+)PerSec\w*><>Count
    name: kafka_$1_$2_$3_total
    type: COUNTER
  - pattern: kafka.(\w+)<type=(.+), name=(.+), (.+)=(.+)><>Value
    name: kafka_$1_$2_$3
    labels: { "$4": "$5" }
  - pattern: kafka.(\w+)<type=(.+), name=(.+)><>Value
    name: kafka_$1_$2_$3
  - pattern: kafka.(\w+)<type=(.+), name=(.+), (.+)=(.+)><>Count
    name: kafka_$1_$2_$3_count
    labels: { "$4": "$5" }
  - pattern: kafka.(\w+)<type=(.+), name=(.+), (.+)=(.+)><>(\d+)thPercentile
    name: kafka_$1_$2_$3
    labels: { "$4": "$5", quantile: "0.$6" }
  - pattern: kafka.(\w+)<type=(.+), name=(.+)><>Count
    name: kafka_$1_$2_$3_count
  - pattern: kafka.(\w+)<type=(.+), name=(.+)><>(\d+)thPercentile
    name: kafka_$1_$2_$3
    labels: { quantile: "0.$4" }
