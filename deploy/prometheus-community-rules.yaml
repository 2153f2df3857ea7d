# Alerts on a community server's /metrics. In prometheus.yml: rule_files: [prometheus-community-rules.yaml]
groups:
  - name: heliotrope-community
    rules:
      - alert: HeliotropeDiskLow
        expr: heliotrope_community_disk_free_bytes < 0.1 * heliotrope_community_disk_size_bytes
        for: 15m
        annotations:
          summary: 'Less than a tenth of the disk of {{ $labels.instance }} is free.'
      - alert: HeliotropeDiskFull
        expr: heliotrope_community_disk_full == 1
        annotations:
          summary: 'The disk of {{ $labels.instance }} is full, so no job starts.'
      - alert: HeliotropeQueueOld
        expr: heliotrope_community_queue_age_seconds > 3 * 86400
        annotations:
          summary: 'A job has been queued for three days. The queue page says why.'
      - alert: HeliotropeMachineAwaitsApproval
        expr: heliotrope_community_machines{state="waiting"} > 0 and on (instance) heliotrope_community_open_enrollment == 0
        for: 1h
        annotations:
          summary: 'A machine is waiting for your approval.'
      - alert: HeliotropeNoMachines
        expr: sum(heliotrope_community_admitted_machines{activity=~"rented|idle"}) == 0 and sum(heliotrope_community_waiting_jobs) > 0
        for: 1d
        annotations:
          summary: 'Jobs are waiting, and no machine has been available for a day.'
