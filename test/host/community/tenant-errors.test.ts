import { expect, it } from 'vitest';
import { redacted } from '../../../src/host/api/tenant-responses.ts';
import { JobLog } from '../../../src/host/community/job-log.ts';
import { forTenant, ServerPaths } from '../../../src/host/community/tenant-errors.ts';
import { explainSystemError } from '../../../src/util/errors.ts';
import type { Say } from '../../../src/util/notices.ts';
import { tryOptionalOutput } from '../../../src/util/optional-output.ts';

const RUNS = '/srv/my school (1)/runs';
const OWN = `${RUNS}/.community/uploads/0123456789`;
const paths = new ServerPaths({
  uploads: `${RUNS}/.community/uploads`,
  shared: ['/srv', '/tmp/shared'],
  internal: [RUNS, '/tmp'],
});

it.each([
  [`${OWN}/a b/c.csv: line 3 is empty.`, 'a b/c.csv: line 3 is empty.'],
  ['/tmp/shared/base/config.json and /srv/a.txt', 'base/config.json and a.txt'],
  [`nothing inside ${OWN}, /srv, /tmp/shared.`, "nothing among your uploads or the server's shared files."],
  [`No space in ${RUNS}: 1 GB.`, "No space in the server's storage: 1 GB."],
  [`Could not read ${RUNS}/.secrets/a/run.key.`, "Could not read the server's storage."],
  ['postgres://me@db:5432/x, s3://bucket/a.', "the server's storage, the server's storage."],
  ['See /v1/runs/a, my/tmp/b and /tmpfile.', 'See /v1/runs/a, my/tmp/b and /tmpfile.'],
])('shows %s as %s', (text, shown) => expect(paths.hide(text)).toBe(shown));

it.each(['ENOSPC', 'EDQUOT', 'EACCES', 'EROFS', 'EIO'])('refers a tenant to the operator after %s', (code) => {
  const { what, remedy } = forTenant(explainSystemError({ code }, `write ${RUNS}/a`));
  expect([paths.hide(what).includes('/'), remedy]).toEqual([false, expect.stringMatching(/the server's operator\.$/)]);
});

it.each([
  ['HELIO-2003', false, "Choose a smaller model or a shorter input, or ask the server's operator."],
  ['HELIO-3001', false, "Report this to the server's operator."],
  ['HELIO-3001', true, 'Any wording.'],
  ['HELIO-1003', false, 'Any wording.'],
])('chooses the remedy of %s by its code (file of the tenant: %s)', (code, isOfRunFile, remedy) =>
  expect(forTenant({ code, what: 'It failed.', remedy: 'Any wording.' }, { isOfRunFile }).remedy).toBe(remedy),
);

function jobLog() {
  const [log, texts] = [new JobLog(), [] as string[]];
  const say: Say = (sentence, code) =>
    void texts.push(
      ...log.entriesOf('job', { kind: 'notice', sentence, ...(code && { code }) }).map(({ text }) => text),
    );
  return { say, texts };
}

it.each(['ENOSPC', 'EACCES', 'EIO'])("quotes neither the path nor the remedy of %s in a job's log", async (code) => {
  const { say, texts } = jobLog();
  const error = explainSystemError({ code }, 'write /mnt/unknown/a');
  await tryOptionalOutput('the report', say, () => Promise.reject(error));
  expect(texts).toEqual([expect.stringMatching(/could not write .* server's operator\.$/)]);
  for (const hidden of ['/mnt', error.remedy]) expect(texts[0]).not.toContain(hidden);
});

it("withholds a notice for the operator from a job's log by its code", () => {
  const { say, texts } = jobLog();
  say('Any wording.', 'operator-only');
  say('Any wording.');
  expect(texts).toEqual(['Any wording.']);
});

it("redacts the server's messages, and leaves the tenant's own text alone", () => {
  const text = 'Could not write /tmp/a. Set HELIOTROPE_HOME to another disk. The job continues.';
  const own = { name: text, file: text, metadata: { message: text } };
  expect(redacted({ ...own, events: [{ message: text }], fix: 'heliotrope serve --port 1' }, paths)).toEqual({
    ...own,
    events: [{ message: "Could not write the server's storage. The job continues." }],
    fix: null,
  });
});

const remedyOf = (remedy: string): string => forTenant({ code: 'HELIO-1003', what: 'It failed.', remedy }).remedy;

it.each([
  'Start it with `heliotrope worker LINK`.',
  'Readmit it: `heliotrope admit a b`.',
  'See `heliotrope runs secrets a`.',
  'Restart it with --with-market.',
  'Use `heliotrope train --an-option-of-a-later-release`.',
  'Set HF_TOKEN.',
])('withholds advice that a tenant cannot follow: %s', (advice) =>
  expect(remedyOf(`${advice} Shorten the file.`)).toBe('Shorten the file.'),
);

it.each([
  'Continue it: `heliotrope runs extend a --budget 5`.',
  'Score it with `heliotrope eval RUN --data FILE`.',
  'Rename the column USER_ID, or a--b.',
])("keeps a tenant's advice: %s", (advice) => expect(remedyOf(advice)).toBe(advice));
