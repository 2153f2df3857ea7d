# yaml-language-server: $schema=../schema/run.schema.json
# Federated analytics: three sites compute joint statistics of their tables without revealing any one site's values.
# Host: heliotrope serve question.yaml   Each site: heliotrope join LINK --name north --data iris.csv
name: petals
analytics:
  columns:
    petal_length_cm: { range: [0, 8], bins: 16 }
    petal_width_cm: { range: [0, 3] }
    species: { categories: [setosa, versicolor, virginica] }
islands: 3
