import path from 'node:path';
import { fetchHubModel, hubModelOf, hubNameOf } from '../../config/hub/model.ts';
import { permittedFiles } from '../../config/permitted-files.ts';
import { parseRunFile, resolveRunFile } from '../../config/run-file.ts';
import { isFolder, listImages } from '../../data/images/listing.ts';
import { Tally } from '../../data/images/tally.ts';
import { namedData } from '../../island/core/data-access.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { movePaths } from './open-run.ts';

/** A run file that somebody sends to a host. */
export interface Submission {
  /** YAML. */
  readonly file: string;
  /** Of the run, where the file names none. */
  readonly name: string;
  /** Where its relative paths start, on the host's disk; left out, in each of the folders that the host opened. */
  readonly from?: string | undefined;
}

/**
 * A submitted run, whose data, base, weights and tokenizer all lie inside folders that the host's operator opened: a run file names what it likes.
 *
 * @throws HelioError HELIO-1001 when the file is none, HELIO-1007 when it names anything else
 */
export async function submittedJob({ file, name, from }: Submission, roots: readonly string[]): Promise<Job> {
  const find = (named: string, expands: boolean): string => {
    const asked = from === undefined ? named : path.resolve(from, named);
    const [found] = permittedFiles([asked], roots, expands);
    return path.resolve(found!.folder, asked);
  };
  // A base is looked at while the file is read: whether it may be comes first. What is in none of the folders may be a model of the Hub.
  const place = (model: string): string => {
    if (hubNameOf(model) !== undefined) return model;
    try {
      return find(model, false);
    } catch (error) {
      const ofHub = hubModelOf(model);
      if (ofHub === undefined) throw error;
      return ofHub;
    }
  };
  const called = `${name}.yaml`;
  const { base } = parseRunFile(file, called).model;
  if (base !== undefined) await fetchHubModel(place(base));
  const job = resolveRunFile(file, called, from ?? roots[0] ?? '/', { place });
  const texts = new Set('paths' in job.data ? job.data.paths : []);
  const moved = movePaths(job, (named) => find(named, texts.has(named)));
  // A symbolic link inside a folder of images may lead anywhere.
  for (const folder of 'images' in moved.data ? namedData(moved).filter(isFolder) : [])
    listImages(folder, new Tally(), (link) => permittedFiles([link], roots, false));
  return 'path' in job.tokenizer ? { ...moved, tokenizer: { path: find(job.tokenizer.path, false) } } : moved;
}
