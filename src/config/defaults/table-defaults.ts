type Mapping = Readonly<Record<string, unknown>>;

export const isMapping = (value: unknown): value is Mapping =>
  typeof value === 'object' && value !== null && !Array.isArray(value);

/** Tables are small, and the default optimizer overfits them within a few hundred steps. */
export const TABLE_INNER = { optimizer: 'adamw', rate: 0.004, weightDecay: 1, dropout: 0.3 } as const;

/**
 * Adds defaults to an unvalidated run file that has a table, or images and no architecture. Others are unchanged.
 * `table-size-defaults.ts` adapts them once the table is read.
 */
export function withTableDefaults(file: unknown): unknown {
  if (!isMapping(file) || !isMapping(file.data)) return file;
  const { model = {}, inner = {}, outer, data } = file;
  if (!isMapping(model)) return file;
  const isNamed = 'architecture' in model;
  if ('images' in data && !isNamed)
    return { ...file, model: { architecture: 'hidden' in model ? 'mlp' : 'cnn', ...model } };
  if (!('table' in data) || (isNamed && model.architecture !== 'mlp')) return file;
  const hasOptimizer =
    (isMapping(inner) && ('optimizer' in inner || 'differentialPrivacy' in inner)) ||
    (isMapping(outer) && outer.strategy === 'scaffold');
  const training = {
    batch: 32,
    ...file,
    ...(isMapping(inner) && !hasOptimizer ? { inner: { ...TABLE_INNER, ...inner } } : {}),
  };
  if (isNamed) return training;
  return {
    ...(data.private === true ? {} : { islands: 2 }),
    ...training,
    data: data.private === true ? data : { heldOut: 0.2, ...data },
    model: { architecture: 'mlp', task: 'auto', ...model },
  };
}
