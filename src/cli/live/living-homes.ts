import { runInHomes } from '../../api/launch/simulated/run-in-homes.ts';
import type { Summary } from '../../coordinator/report/summary.ts';
import { type CommandContext, colorful, tell } from '../common/context.ts';
import { HomesView } from './homes-view.ts';

export function livingHomes(options: Parameters<typeof runInHomes>[0], { environment }: CommandContext) {
  const homes = runInHomes(options);
  return {
    ...homes,
    view: new HomesView(homes.file, homes.clock, homes.folder, colorful(environment)),
    summarized: (summary: Summary, folder: string, warn = tell) => homes.summarized(summary, folder, warn),
  };
}
