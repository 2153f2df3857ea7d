# yaml-language-server: $schema=../schema/run.schema.json
# Trains a CNN to classify handwritten digits on three islands, each with a third of the images.
name: digits
model: { architecture: cnn, stages: [16, 32] }
data: { images: ../data/digits/images.idx.gz, labels: ../data/digits/labels.idx.gz }
islands: 3
batchSize: 32
inner: { optimizer: adamw, learningRate: 0.01, warmupSteps: 10 }
stop: { steps: 120 }
