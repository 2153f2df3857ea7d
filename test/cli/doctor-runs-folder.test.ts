import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { runsFolderFinding } from '../../src/cli/commands/doctor.ts';
import type { Registrar } from '../../src/cli/common/context.ts';
import type { Finding } from '../../src/cli/doctor/finding.ts';
import { programWith } from '../../src/cli/load-program.ts';
import { scratch } from '../coordinator/run-folder/energy-records.ts';

it.each(['--runs', 'HELIOTROPE_RUNS'])('doctor gives a finding, not an error, if %s names a file', async (source) => {
  const file = path.join(scratch(), 'runs');
  writeFileSync(file, '');
  if (source !== '--runs') vi.stubEnv(source, file);
  onTestFinished(() => void vi.unstubAllEnvs());
  const findings: Finding[] = [];
  // The other checks of `doctor` train a model.
  const register = ({ command, context }: Registrar): void =>
    void command('doctor', '', '').action(() => void findings.push(runsFolderFinding(context())));
  const args = ['doctor', ...(source === '--runs' ? [source, file] : [])];
  await programWith([register], () => {}).parseAsync(args, { from: 'user' });
  expect(findings).toEqual([
    {
      name: 'Runs folder',
      ok: false,
      found: `${source} names ${file}, which is a file.`,
      fix: 'Name the folder that stores runs.',
    },
  ]);
});
