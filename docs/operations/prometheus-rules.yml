# Alerts for one cluster that is scraped as job "kafka". See monitoring.md.
# The annotation `runbook` names the page of the manual with the remedy.
groups:
  - name: milena
    rules:
      - alert: NodeDown
        expr: up{job="kafka"} == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          runbook: docs/operations/replace.md
          summary: A node does not respond to Prometheus.
      - alert: NoActiveController
        expr: sum(kafka_controller_kafkacontroller_activecontrollercount) != 1 or absent(kafka_controller_kafkacontroller_activecontrollercount)
        for: 1m
        labels:
          severity: critical
        annotations:
          runbook: docs/operations/recover-quorum.md
          summary: The cluster does not have exactly one active controller.
      - alert: PartitionsOffline
        expr: sum(kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          runbook: docs/operations/monitoring.md#when-an-alert-fires
          summary: Partitions have no leader.
      - alert: PartitionsUnderMinIsr
        expr: sum(kafka_server_replicamanager_underminisrpartitioncount) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          runbook: docs/operations/monitoring.md#when-an-alert-fires
          summary: Partitions reject writes with acks=all.
      - alert: BrokerSick
        expr: milena_broker_sick > 0
        for: 0m
        labels:
          severity: warning
        annotations:
          runbook: docs/operations/sick-broker.md#find-the-cause
          summary: "Broker {{ $labels.broker }} is sick: {{ $labels.cause }}."
      - alert: LogDirectoryOffline
        expr: kafka_log_logmanager_offlinelogdirectorycount > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          runbook: docs/operations/replace.md#a-disk
          summary: A log directory has failed.
      - alert: ReplicaDamaged
        # metrics.hide.names leaves only the second metric.
        expr: milena_log_damaged_file > 0 or on (instance) milena_log_damaged_replicas > 0
        for: 0m
        labels:
          severity: critical
        annotations:
          runbook: docs/operations/damaged-files.md
          summary: A replica on {{ $labels.instance }} is damaged.
          description: >-
            {{ if $labels.file }}{{ $labels.topic }}-{{ $labels.partition }}, {{ $labels.file }}: {{ $labels.kind }},
            offsets {{ $labels.first_offset }} to {{ $labels.last_offset }}.{{ else }}The doctor names the files.{{ end }}
      - alert: DamageRepaired
        expr: increase(milena_log_segment_repairs_total[1h]) > 0 or increase(milena_log_rebuilt_indexes_total[1h]) > 0
        for: 0m
        labels:
          severity: warning
        annotations:
          runbook: docs/durability.md#the-scan-and-repair
          summary: A broker has repaired a damaged segment or index, so its disk may be failing.
      - alert: PartitionsUnderReplicated
        expr: sum(kafka_server_replicamanager_underreplicatedpartitions) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          runbook: docs/operations/monitoring.md#when-an-alert-fires
          summary: Replicas are out of sync.
      - alert: BrokerFenced
        expr: sum(kafka_controller_kafkacontroller_fencedbrokercount) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          runbook: docs/operations/replace.md#a-broker
          summary: A registered broker is not serving.
      - alert: UncleanLeaderElection
        expr: increase(kafka_controller_controllerstats_uncleanleaderelections_total[15m]) > 0
        for: 0m
        labels:
          severity: warning
        annotations:
          runbook: docs/operations/monitoring.md#when-an-alert-fires
          summary: A replica outside the ISR became a leader.
      - alert: CommittedRecordsTruncated
        expr: increase(milena_truncations_below_high_watermark_total[15m]) > 0
        for: 0m
        labels:
          severity: critical
        annotations:
          runbook: docs/operations/truncated-records.md
          summary: A replica removed committed records.
      - alert: InvariantViolated
        expr: increase(milena_invariant_violations_total[15m]) > 0
        for: 0m
        labels:
          severity: warning
        annotations:
          runbook: docs/operations/monitoring.md#when-an-alert-fires
          summary: A check of the node's own state failed.
      - alert: ThreadStuck
        expr: kafka_server_mailbox_stuck > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          runbook: docs/operations/stuck-node.md
          summary: A thread makes no progress.
      - alert: MemoryNearBudget
        expr: process_resident_memory_bytes / milena_memory_budget_bytes > 0.8
        for: 1m
        labels:
          severity: warning
        annotations:
          runbook: docs/operations/memory.md#near-the-budget
          summary: A node nears its memory budget. Give it more memory, and fix the application whose count keeps growing.
          description: >-
            {{ range printf "milena_memory_groups{instance=%q}" $labels.instance | query }}Groups: {{ humanize .Value }}.{{ end }}
            {{ range printf "milena_memory_transactional_ids{instance=%q}" $labels.instance | query }}Transactional ids: {{ humanize .Value }}.{{ end }}
            {{ range printf "kafka_server_replicamanager_produceridcount{instance=%q}" $labels.instance | query }}Producer ids: {{ humanize .Value }}.{{ end }}
            {{ range printf "milena_schema_registry_versions{instance=%q}" $labels.instance | query }}Schemas: {{ humanize .Value }}.{{ end }}
      - alert: MemoryPoolRefusing
        expr: increase(milena_memory_pool_refusals_total[2m]) > 0
        for: 3m
        labels:
          severity: warning
        annotations:
          runbook: docs/operations/memory.md#a-pool-refuses-clients
          summary: The memory pool {{ $labels.pool }} refuses clients. Give the node more memory, or stop the application that the doctor names.
      - alert: AuditLogFailing
        expr: milena_audit_log_failing > 0 or increase(milena_audit_events_dropped_total[15m]) > 0
        for: 0m
        labels:
          severity: critical
        annotations:
          runbook: docs/security/audit-log.md#failures
          summary: A node cannot write its audit log, or has dropped events.
      - alert: WritesRejected
        # A series begins with its first errors, which increase() cannot see. The second part finds such a new series.
        expr: >-
          sum by (error) (
          increase(kafka_network_requestmetrics_errors_total{request="Produce",error=~"CORRUPT_MESSAGE|INVALID_(RECORD|REQUIRED_ACKS|TIMESTAMP|TOPIC_EXCEPTION)|.*_TOO_LARGE|.*_AUTHORIZATION_FAILED|UNSUPPORTED_.*"}[10m]) > 0
          or (kafka_network_requestmetrics_errors_total{request="Produce",error=~"CORRUPT_MESSAGE|INVALID_(RECORD|REQUIRED_ACKS|TIMESTAMP|TOPIC_EXCEPTION)|.*_TOO_LARGE|.*_AUTHORIZATION_FAILED|UNSUPPORTED_.*"}
          unless kafka_network_requestmetrics_errors_total offset 10m and on (job, instance) up offset 10m == 1))
        labels:
          severity: warning
        annotations:
          runbook: docs/troubleshooting.md#producing-fails
          summary: Writes were rejected with an error that repeating them cannot fix.
      - alert: CompactionStopped
        expr: kafka_log_logcleanermanager_uncleanable_partitions_count > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          runbook: docs/operations/damaged-files.md#if-compaction-has-stopped
          summary: A broker cannot compact some of its partitions, so they keep growing.
      - alert: TombstonesHeld
        expr: max by (topic, replica) (kafka_log_held_tombstones) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          runbook: docs/durability.md#a-replica-that-is-down-for-long
          summary: Compaction keeps expired tombstones of {{ $labels.topic }} until broker {{ $labels.replica }} is in sync.
      - alert: DiskFillsWithinAWeek
        expr: kafka_log_directory_full_in_days < 7
        for: 1h
        labels:
          severity: warning
        annotations:
          runbook: docs/operations/scaling.md#add-a-broker
          summary: A disk will be full within a week.
      - alert: RemoteStorageFailing
        expr: milena_remote_storage_failing > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          runbook: docs/tiered-storage.md#the-store-fails
          summary: Requests to the object store fail.
      - alert: TieringFailing
        expr: milena_remote_storage_outage_seconds{activity!~"backup|clean_backups|verify_backup"} > 900
        for: 0m
        labels:
          severity: critical
        annotations:
          runbook: docs/tiered-storage.md#the-store-fails
          summary: Segments cannot be uploaded, recorded or deleted.
      - alert: BackupFailing
        expr: milena_remote_storage_outage_seconds{activity=~"backup|clean_backups|verify_backup"} > 900
        for: 0m
        labels:
          severity: warning
        annotations:
          runbook: docs/tiered-storage.md#the-store-fails
          summary: Backups to remote storage fail.
      - alert: RecordsLost
        expr: milena_remote_storage_outage_seconds{activity="recover_records"} > 0
        for: 0m
        labels:
          severity: critical
        annotations:
          runbook: docs/operations/backup.md#if-all-replicas-lose-their-disks
          summary: A leader had lost its log, and continues after the offsets in remote storage.
      - alert: BackupOld
        expr: min(milena_backup_age_seconds) > 3 * max(milena_backup_interval_seconds) + 30
        for: 10m
        labels:
          severity: critical
        annotations:
          runbook: docs/operations/backup.md#back-up-to-the-bucket
          summary: There is no recent complete backup.
      - alert: SecondWriter
        expr: milena_backup_second_writer > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          runbook: docs/operations/backup.md#two-clusters-write-to-one-store
          summary: Another cluster writes to this cluster's remote storage.
      - alert: UploadsLag
        expr: kafka_server_brokertopicmetrics_remotecopylagsegments{topic!=""} > 10
        for: 30m
        labels:
          severity: warning
        annotations:
          runbook: docs/operations/monitoring.md#when-an-alert-fires
          summary: Segments wait to be uploaded.
      - alert: ConsumerGroupLate
        expr: max by (consumergroup) (kafka_consumergroup_group_lag_seconds) > 300
        for: 10m
        labels:
          severity: warning
        annotations:
          runbook: docs/doctor.md#a-late-group
          summary: A group is more than five minutes behind.
      - alert: ConsumerOffsetBeyondEnd
        expr: kafka_consumergroup_offsets_beyond_end > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          runbook: docs/operations/monitoring.md#when-an-alert-fires
          summary: A group's offset is beyond the end of a partition, so it can skip records.
      - alert: CertificateExpires
        expr: kafka_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 0m
        labels:
          severity: warning
        annotations:
          runbook: docs/security/tls.md#renewing-certificates
          summary: A certificate expires within two weeks.
