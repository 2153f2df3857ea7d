/** Which values of a run file's document are paths. */

export type PathKind = 'data' | 'images' | 'model' | 'tokenizer' | 'template' | 'task';

/** The keys whose text, or list of texts, is a path. A section's own key is its shorthand. */
const PATH_KEYS: Readonly<Record<string, PathKind>> = {
  data: 'data',
  'data.paths': 'data',
  'data.validation': 'data',
  'data.sources.paths': 'data',
  'data.sources.validation': 'data',
  'data.table': 'data',
  'data.images': 'images',
  'data.labels': 'data',
  model: 'model',
  'model.base': 'model',
  'model.weights': 'model',
  'tokenizer.path': 'tokenizer',
  'tokenizer.chatTemplate': 'template',
  'rl.validationFile': 'data',
  'rl.heldOut': 'data',
  tasks: 'task',
  'tasks.file': 'task',
};

/** @param key dotted, without the indices of lists */
export const pathKindOf = (key: string): PathKind | undefined =>
  Object.hasOwn(PATH_KEYS, key) ? PATH_KEYS[key] : undefined;

export const isUrl = (value: string): boolean => /^[a-z][a-z0-9]+:\/\//i.test(value);
