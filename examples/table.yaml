# yaml-language-server: $schema=../schema/run.schema.json
# Trains an MLP classifier on a CSV table on two islands, each with half of the rows.
name: irises
model: { architecture: mlp, hidden: [16, 16] }
data: { table: ../data/iris/iris.csv, target: species, validationFraction: 0.2 }
islands: 2
batchSize: 16
inner: { optimizer: adamw, learningRate: 0.02, warmupSteps: 5, weightDecay: 0.1, dropout: 0 }
stop: { steps: 100 }
