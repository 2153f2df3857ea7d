# Alerts on a host's /metrics. In prometheus.yml: rule_files: [prometheus-rules.yaml]
groups:
  - name: heliotrope
    rules:
      - alert: HeliotropeRunWaits
        expr: heliotrope_phase{phase="paused"} == 1
        for: 30m
        annotations:
          summary: 'Run {{ $labels.run }} has been paused for 30 minutes. See `heliotrope status {{ $labels.run }}` for the reason.'
      - alert: HeliotropeRunFailed
        expr: heliotrope_runs{state="failed"} > 0
        annotations:
          summary: 'A run has failed. Find it with `heliotrope runs status`.'
      - alert: HeliotropeFault
        expr: increase(heliotrope_faults_total[15m]) > 0
        annotations:
          summary: 'Internal error in run {{ $labels.run }}. See the log for details, and please report it as a bug.'
