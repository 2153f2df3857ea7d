# Three sites fine-tune ResNet-18 with `resnet.py`. The host sees only the mean of their updates.
model: { architecture: external, weights: timm/resnet18.a1_in1k, unit: examples, tokensPerStep: 16 }
islands: 3
outer:
  strategy: fedavg
  innerSteps: 10
  # Batch norm variances change by thousands in a round. The default range is 8.
  secureAggregation: { range: 8192 }
stop: { steps: 30 }
