import { parseRunFile, resolveJob } from '../../src/config/run-file.ts';
import type { Topology } from '../../src/outer/settings.ts';
import { upCodecsOf } from '../../src/outer/up-codecs.ts';
import { FRAGMENT, hosted } from '../../test/coordinator/hosted.ts';

/**
 * Coordinator process for `butterfly.ts`. Prints its port and invitation, then each merge. Arguments: topology,
 * islands, elements.
 */
const [topology, islands, elements] = process.argv.slice(2) as [Topology, string, string];
const file = `data: a\nouter: { topology: ${topology} }\nislands: 1\nstop: { steps: 50 }`;
const job = resolveJob(parseRunFile(file, 'butterfly.yaml'), 'butterfly');
const codecs = { upCodec: 'int4', downCodec: 'int4' } as const;
const size = { elements: Number(elements) };
const upCodecs = upCodecsOf({ ...codecs, averaging: 'mean' }, [{ ...FRAGMENT, ...size }]);
const print = (line: object): void => void process.stdout.write(`${JSON.stringify(line)}\n`);

const coordinator = await hosted(
  {
    job,
    host: '0.0.0.0',
    onRecord: (record) => {
      if (record.kind === 'merge') print({ merged: record.version });
      // All links are equal, so an island classified as slow is a TCP artifact; log it.
      if (record.kind === 'link')
        console.error(`butterfly: ${record.island} uploads with codec ${record.thin?.codec ?? 'int4'}`);
    },
  },
  {
    ...size,
    islands: Number(islands),
    outer: { ...codecs, topology, quorum: 'all', graceS: 600 },
    leaseMs: 60_000,
    rest: { upCodecs, steps: 100_000, evaluation: { everyMerges: 1e9, parts: 0 }, checkpointEveryMerges: 1e9 },
  },
);
print({ port: coordinator.server.port, invitation: await coordinator.invite({ uses: 1_000, expiresAt: 4e9 }) });
