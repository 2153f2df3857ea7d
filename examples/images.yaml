# yaml-language-server: $schema=../schema/run.schema.json
# Trains a CNN to classify handwritten digits on three islands, each with a third of the images.
name: digits
model: { architecture: cnn, stages: [16, 32] }
data: { images: ../data/digits/images.idx.gz, labels: ../data/digits/labels.idx.gz }
islands: 3
batch: 32
inner: { optimizer: adamw, rate: 0.01, warmUpSteps: 10 }
stop: { steps: 120 }
