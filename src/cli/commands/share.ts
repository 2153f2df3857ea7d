import { constants, copyFileSync, existsSync, readdirSync, realpathSync, rmSync, statSync } from 'node:fs';
import path from 'node:path';
import { loadOrCreateIdentity } from '../../coordinator/config/identity-file.ts';
import { storedJobOf } from '../../coordinator/config/run-file.ts';
import { resultFiles, usageOf } from '../../coordinator/run/result/result-files.ts';
import { checkModel, refuseDamagedWeights } from '../../coordinator/run-folder/model-checks.ts';
import { readPreparationFile } from '../../coordinator/run-folder/preparation-file.ts';
import { findRun } from '../../coordinator/run-folder/run-folder.ts';
import { nameIn } from '../../coordinator/run-folder/run-identity.ts';
import { refuseIfHosted } from '../../coordinator/run-folder/run-lock.ts';
import { refuseTruncated } from '../../coordinator/run-folder/truncated-files.ts';
import { readLink, runInvitedTo } from '../../exchange/protocol/invitation.ts';
import { EARLIER_MODEL } from '../../exchange/protocol/result.ts';
import { fetchResult } from '../../island/node/federation/fetch-result.ts';
import { routesOf } from '../../island/node/transport/routes.ts';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { makeFolder, writeFileAtomic } from '../../util/files.ts';
import { renamePath } from '../../util/platform/files.ts';
import { stateFolder } from '../../util/state-folder.ts';
import { type CommandContext, print, printJson, stopSignal, tell } from '../common/context.ts';

/** Two ways to distribute a run's result: the host copies it into a folder, or a site downloads it. */

export interface ShareOptions {
  readonly out?: string;
}

export interface FetchOptions extends ShareOptions {
  readonly state?: string;
  readonly timeout: number;
}

/** `runs share`: writes a folder with a run's model, without keys, logs or per-site scores. */
export async function shareRun(run: string, options: ShareOptions, context: CommandContext): Promise<number> {
  const folder = findRun(context.runs, run);
  const files = resultFiles(folder);
  // A resumed run still holds the model of its previous session.
  refuseIfHosted(folder);
  refuseDamagedWeights(folder);
  for (const each of files) if ('file' in each) refuseTruncated(each.file);
  for (const warning of await checkModel(folder)) tell(warning);
  const columns = categoryColumns(folder);
  const out = newFolder(options.out ?? `${storedJobOf(folder).name}-result`);
  // A link to an empty folder, such as one on another drive, is filled and not replaced.
  const target = existsSync(out) ? realpathSync(out) : path.resolve(out);
  const part = `${target}.${process.pid}.tmp`;
  try {
    for (const each of files) {
      const copy = path.join(part, each.name);
      makeFolder(path.dirname(copy));
      if ('file' in each) copyFileSync(each.file, copy, constants.COPYFILE_FICLONE);
      else writeFileAtomic(copy, each.text);
    }
    rmSync(target, { recursive: true, force: true });
    renamePath(part, target);
  } catch (error) {
    rmSync(part, { recursive: true, force: true });
    throw explainSystemError(error, `write ${out}`);
  }
  const names = files.map(({ name }) => name);
  report(out, names, context);
  if (context.json) return 0;
  print('It contains no keys and no per-site scores.');
  if (columns.length > 0)
    print(
      `preparation.json lists every value of these columns: ${columns.join(', ')}. Check that none is personal before you send it.`,
    );
  return 0;
}

/** The category columns and labels of a run, with their number of values. The model needs those values. */
function categoryColumns(folder: string): readonly string[] {
  const preparation = readPreparationFile(folder);
  if (preparation?.kind !== 'table' && preparation?.kind !== 'classifier') return [];
  const { layout } = preparation.kind === 'table' ? preparation : preparation.labels;
  return [...layout.features, ...layout.targets].flatMap((column) =>
    column.kind === 'category' ? [`${JSON.stringify(column.name)} (${column.values.length})`] : [],
  );
}

/** `site fetch`: downloads the result of a run that this site took part in. */
export async function fetchRun(link: string, options: FetchOptions, context: CommandContext): Promise<number> {
  const read = readLink(link);
  const run = runInvitedTo(read.invitation ?? '');
  if (run === undefined)
    throw new HelioError('HELIO-1006', 'The link has no invitation.', 'Give the whole link; it may have expired.');
  const key = path.join(options.state ?? stateFolder(context.environment), 'island.key');
  if (!existsSync(key))
    throw new HelioError('HELIO-1006', `${key} does not exist.`, 'Give the --state folder that this site joined with.');
  const name = read.run ?? nameIn(run);
  const out = newFolder(options.out ?? `${path.basename(name)}-result`);
  const signal = stopSignal();
  const [routes, identity] = [routesOf(read, []), await loadOrCreateIdentity(key)];
  try {
    report(out, await fetchResult({ routes, run, name, identity, out, patienceS: options.timeout, signal }), context);
    return 0;
  } catch (error) {
    if (signal.aborted) return 130;
    throw error;
  }
}

/** Requires an empty folder: existing files would be overwritten or shared by mistake. */
function newFolder(out: string): string {
  const found = statSync(out, { throwIfNoEntry: false });
  const isFree = found === undefined || (found.isDirectory() && readdirSync(out).length === 0);
  if (isFree && path.resolve(out) !== process.cwd()) return out;
  throw new HelioError('HELIO-1006', `${out} already exists.`, 'Remove it, or name a new folder with --out.');
}

function report(out: string, files: readonly string[], context: CommandContext): void {
  if (context.json) return printJson({ out: path.resolve(out), files });
  const main = files.filter((name) => path.posix.dirname(name) !== EARLIER_MODEL);
  print(`${out}: ${main.join(', ')}`);
  if (main.length < files.length) print(`An earlier model is in ${path.join(out, EARLIER_MODEL)}`);
  const usage = files.includes('run.yaml') ? usageOf(storedJobOf(out), out) : undefined;
  if (usage !== undefined) print(`To evaluate it: ${usage}`);
}
