import { BaseCache, baseCacheFolder, DEFAULT_BASE_CACHE_BYTES } from '../../island/node/storage/base-cache.ts';
import { bytes, count } from '../../util/format.ts';
import { stateFolder } from '../../util/state-folder.ts';
import { number } from '../common/arguments.ts';
import { type CommandContext, print, printJson, type Registrar } from '../common/context.ts';

const MAX_LIMIT_GB = 100_000;

export function registerCache({ command, finish, context }: Registrar): void {
  const list = (): void => finish(listBases(context()));
  const group = command(
    'cache',
    'list the base models that islands keep between LoRA runs; clear or limit them',
    '  heliotrope cache\n  heliotrope cache clear\n  heliotrope cache limit 20',
  ).action(list);
  group.command('list').description('list the cached base models (the default)').action(list);
  group
    .command('clear')
    .description('delete all cached base models')
    .action(() => finish(clearBases(context())));
  group
    .command('limit')
    .description(`set the size limit, initially ${bytes(DEFAULT_BASE_CACHE_BYTES)}`)
    .argument('<gb>', 'gigabytes; 0 disables the cache', number(0, MAX_LIMIT_GB))
    .action((gb: number) => {
      cacheOf(context()).setLimit(Math.round(1e9 * gb));
      list();
    });
}

const cacheOf = ({ environment }: CommandContext): BaseCache =>
  new BaseCache(baseCacheFolder(stateFolder(environment)));

const bytesIn = (files: readonly { readonly bytes: number }[]): number =>
  files.reduce((sum, file) => sum + file.bytes, 0);

function listBases(context: CommandContext): number {
  const cache = cacheOf(context);
  const { folder, maxBytes } = cache;
  const bases = cache.list().map(({ usedAtMs, ...base }) => ({ ...base, usedAt: new Date(usedAtMs).toISOString() }));
  const downloadBytes = bytesIn(cache.downloads());
  if (context.json) {
    printJson({ folder, maxBytes, bases, downloadBytes });
    return 0;
  }
  print(`${count(bases.length, 'base model')} in ${folder}: ${bytes(bytesIn(bases))} of at most ${bytes(maxBytes)}`);
  for (const base of bases)
    print(`  ${base.hash.slice(0, 12)}${bytes(base.bytes).padStart(10)}  last used ${base.usedAt.slice(0, 10)}`);
  if (downloadBytes > 0) print(`  temporary downloads: ${bytes(downloadBytes)}`);
  return 0;
}

function clearBases(context: CommandContext): number {
  const cache = cacheOf(context);
  const freedBytes = cache.clear();
  if (context.json) printJson({ folder: cache.folder, freedBytes });
  else print(`Freed ${bytes(freedBytes)} in ${cache.folder}.`);
  return 0;
}
