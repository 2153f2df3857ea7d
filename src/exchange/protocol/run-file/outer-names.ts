/** Valid values of `outer` keys in a run file. `src/exchange/outer` implements them. */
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
