/** Names that a run file may choose from; what they mean is in the room `outer`. */
export const TOPOLOGIES = ['star', 'butterfly'] as const;
export const FRAGMENTATIONS = ['balanced', 'sequential', 'strided'] as const;
export const STRATEGY_NAMES = [
  'auto',
  'diloco',
  'muloco',
  'streaming',
  'decoupled',
  'dilocox',
  'sparseloco',
  'async',
  'fedavg',
  'fedavgm',
  'fedadam',
  'fedyogi',
  'fedprox',
  'fedbuff',
  'scaffold',
  'data-parallel',
] as const;
