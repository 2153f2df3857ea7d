import type { PluginTables } from '../../util/plugins.ts';
import { AVERAGINGS } from './average.ts';
import type { Rule } from './averaging/rule.ts';
import type { Optimizer } from './optimizers/optimizer.ts';
import { OUTER_OPTIMIZERS } from './outer-optimizer.ts';

/** Registers the plug-ins' rules. Call it once in each process or thread that reads a run file or merges. */
export function addPluginRules({ averaging, optimizers }: PluginTables): void {
  for (const [name, rule] of averaging) AVERAGINGS.add(name, rule as Rule);
  for (const [name, optimizer] of optimizers) OUTER_OPTIMIZERS.add(name, optimizer as Optimizer);
}
