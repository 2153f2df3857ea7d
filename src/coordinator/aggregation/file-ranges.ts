import { FloatFile, type FloatFolder } from '../../util/float-files.ts';
import { rangeOf } from '../../util/float-range.ts';
import type { ColdStorage } from './global-state.ts';

/** A worker may own thousands of slices, more than it may open files. */
const FILE_ELEMENTS = 2 ** 28;

/** Cold storage whose arrays share files. They last until `folder`'s files are closed. @param elements of one part */
export function sharedFileStorage(folder: FloatFolder, elements: number): ColdStorage {
  let file: FloatFile | undefined;
  let used = 0;
  return (length) => {
    if (file === undefined || used + length > file.length) {
      file = FloatFile.create(folder, Math.max(length, Math.min(elements, FILE_ELEMENTS)));
      used = 0;
    }
    used += length;
    return rangeOf(file, used - length, used);
  };
}
