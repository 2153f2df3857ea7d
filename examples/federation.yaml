# yaml-language-server: $schema=../schema/run.schema.json
# Three sites train a classifier with secure aggregation, so the host sees only the mean of their updates.
# `heliotrope train` tries this on one machine, where the sites share the rows of one public table.
# For real sites, add `private: true` to `data`, and replace the table with synthetic rows that have your columns.
# Host: heliotrope serve federation.yaml --host 0.0.0.0   Each site: heliotrope join LINK --data records.csv
name: federation
model: { architecture: mlp, hidden: [32, 32] }
data: { table: ../data/breast-cancer/patients.csv, target: diagnosis, validationFraction: 0.1 }
islands: 3
outer:
  strategy: fedavg
  secureAggregation: { minSites: 3 }
stop: { steps: 100 }
