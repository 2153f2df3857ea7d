/** A federation's default length is chosen before its sites report their sizes, and sites review it before they join. */

import { isEndless } from '../../../exchange/protocol/run-file/endless.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../../util/errors.ts';
import { integer } from '../../../util/format.ts';
import { isDefault } from '../../config/draft.ts';

/** The examples that a site reads in the whole run. */
const examplesPerSite = ({ stop, batch }: Job): number => stop.steps * batch;

/** Whether a new federation has no stop condition. @param asked the job before its data were read */
export const hasAssumedLength = (asked: Job): boolean =>
  asked.data.private &&
  isDefault(asked, 'stop.steps') &&
  !isEndless(asked.stop.steps) &&
  asked.stop.totalSteps === undefined;

export const assumedLengthNotice = (job: Job): string =>
  `The default length reads ${integer(examplesPerSite(job))} examples at each site. If a site has more, set stop.steps.`;

/** @returns an error if a federation of the default length would end before it has read all of this site's examples */
export function siteSizeError(
  { job, hasAssumedLength }: { readonly job: Job; readonly hasAssumedLength?: boolean | undefined },
  { island, examples }: { readonly island: string; readonly examples: number | null },
): HelioError | undefined {
  if (hasAssumedLength !== true || examples === null || examples <= examplesPerSite(job)) return undefined;
  return new HelioError(
    'HELIO-1001',
    `The site ${island} has ${integer(examples)} training examples, and a run of the default length reads only ${integer(examplesPerSite(job))} of them.`,
    `Start it again with \`stop: { steps: ${Math.ceil(examples / job.batch)} }\`, or more if another site is larger. Any stop.steps that you set is accepted.`,
  );
}
