export type Mapping = Readonly<Record<string, unknown>>;

export const isMapping = (value: unknown): value is Mapping =>
  typeof value === 'object' && value !== null && !Array.isArray(value);

/** Tables are small, and the default optimizer overfits them within a few hundred steps. */
export const TABLE_INNER = { optimizer: 'adamw', rate: 0.004, weightDecay: 1, dropout: 0.3 } as const;
export const SMALL_BATCH = 32;
export const TABLE_ISLANDS = 2;

export const usesTableInner = (inner: Mapping, outer: unknown): boolean =>
  (inner.optimizer ?? (Object(outer).strategy === 'scaffold' ? 'sgd' : 'adamw')) === 'adamw' &&
  inner.differentialPrivacy === undefined;

/**
 * Adds defaults to an unvalidated run file that has a table, or images and no architecture, and no base. Others are unchanged.
 * `table-size-defaults.ts` adapts them once the table is read.
 */
export function withTableDefaults(file: unknown): unknown {
  if (!isMapping(file) || !isMapping(file.data)) return file;
  const { model = {}, inner = {}, outer, data } = file;
  if (!isMapping(model) || model.base !== undefined) return file;
  const isNamed = 'architecture' in model;
  if ('images' in data && !isNamed)
    return { ...file, model: { architecture: 'hidden' in model ? 'mlp' : 'cnn', ...model } };
  if (!('table' in data) || (isNamed && model.architecture !== 'mlp')) return file;
  return {
    batch: SMALL_BATCH,
    // A secure sum needs three islands.
    ...(data.private !== true && Object(outer).secureAggregation === undefined && { islands: TABLE_ISLANDS }),
    ...file,
    ...(isMapping(inner) && usesTableInner(inner, outer) && { inner: { ...TABLE_INNER, ...inner } }),
    data: data.private === true ? data : { heldOut: 0.2, ...data },
    model: isNamed ? model : { architecture: 'mlp', task: 'auto', ...model },
  };
}
