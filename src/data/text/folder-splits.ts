/** Recognizes the validation and test splits among the files of a folder, by the names that `datasets` knows. */
import path from 'node:path';

const TRAINING = /(?<![a-z])train(ing)?(?![a-z])/i;
const VALIDATION = /(?<![a-z])(val|valid|validation|dev)(?![a-z])/i;
const TEST = /(?<![a-z])(test(ing)?|eval|evaluation|holdout)(?![a-z])/i;
const SHARD_NUMBER = /([-_ ]\d+(-of-\d+.*)?)$/;

export type FolderSplit = 'training' | 'validation' | 'test';

/** The split that each path names, if any. @param names paths relative to the folder */
export function namedSplitsOf(names: readonly string[]): readonly (FolderSplit | undefined)[] {
  const hasTrainingSplit = names.some((name) => TRAINING.test(name));
  return names.map((name) => {
    // The file's own name decides before its folders do.
    for (const part of name.split(path.sep).reverse()) {
      if (TRAINING.test(part)) return 'training';
      // Without a training split, a name such as `test-results.csv` may be the data itself.
      const words = hasTrainingSplit ? part : part.split('.')[0]!.replace(SHARD_NUMBER, '').split(/[-_ ]/).at(-1)!;
      if (TEST.test(words)) return 'test';
      if (VALIDATION.test(words)) return 'validation';
    }
    return undefined;
  });
}

/** @param names paths relative to the folder. If none is left for training, all are training data. */
export function splitsOfFolder(names: readonly string[]): readonly FolderSplit[] {
  const splits = namedSplitsOf(names).map((split) => split ?? 'training');
  return splits.includes('training') ? splits : names.map(() => 'training');
}
