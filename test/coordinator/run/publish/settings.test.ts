import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import { JOIN_DEFAULTS, publicProfileOf } from '../../../../src/api/join/options.ts';
import { checkCombinations } from '../../../../src/coordinator/config/checks/combination-checks.ts';
import { ignoredKeyWarnings } from '../../../../src/coordinator/config/ignored-keys.ts';
import { disableUntrustedSettings } from '../../../../src/coordinator/config/imported-run.ts';
import { resolveRunFile, storedJobOf, writeRunFile } from '../../../../src/coordinator/config/run-file.ts';
import { submittedJob } from '../../../../src/coordinator/config/submitted-run.ts';
import { sharedJob } from '../../../../src/coordinator/run/prepare/shared-job.ts';
import { checkHubLogin } from '../../../../src/coordinator/run/publish/hub-pusher.ts';
import { requireTenantRunFile } from '../../../../src/host/user-input/run-file-limits.ts';
import { newRuns } from '../../../host/api/fixtures.ts';

const jobOf = (text: string) => resolveRunFile(text, 'tiny.yaml', '/');
const PAGE = 'publish: { page: {} }';
const HUB = 'publish: { hub: { repo: ada/tiny } }';

it.each([
  'data: { paths: [a.txt], private: true }',
  'model: { architecture: external }',
  'data: { paths: [a.txt], packing: false }\ninner: { differentialPrivacy: { epsilon: 8 } }',
  'data: a.txt\nouter: { secureAggregation: {}, differentialPrivacy: { epsilon: 8, clip: 1 } }',
])('a private run publishes nothing: %s', (keys) => {
  expect(() => checkCombinations(jobOf(keys))).not.toThrow();
  for (const publish of [PAGE, HUB])
    expect(() => checkCombinations(jobOf(`${keys}\n${publish}`))).toThrow(/would reveal losses/);
});

it("only the host's own run file pushes with its login, and a tenant gets no page", async () => {
  for (const publish of [PAGE, HUB])
    expect(() => requireTenantRunFile(`data: a.txt\n${publish}`)).toThrow(/tenants cannot publish/);
  await expect(submittedJob({ file: `data: a.txt\n${HUB}`, name: 'a' }, [])).rejects.toThrow(/host's Hub login/);

  const folder = newRuns();
  const job = jobOf(`data: a.txt\n${HUB}`);
  writeFileSync(path.join(folder, 'run.yaml'), writeRunFile(job));
  expect(storedJobOf(folder).publish).toEqual(job.publish);
  disableUntrustedSettings(job, path.join(folder, 'run.yaml'));
  expect(storedJobOf(folder).publish).toBeUndefined();
  expect(readFileSync(path.join(folder, 'run.yaml'), 'utf8')).toContain('add `publish` again');
  // Released islands reject keys that they do not know.
  expect(sharedJob(job)).not.toHaveProperty('publish');
});

it('refuses a missing login, a wrong repository and a secret in the text before the run starts', () => {
  const environment = { HF_HOME: newRuns() };
  expect(() => checkHubLogin(jobOf(`data: a.txt\n${HUB}`), environment)).toThrow(/publish.hub: No Hub token/);
  const wrong = jobOf('data: a.txt\npublish: { hub: { repo: tiny } }');
  expect(() => checkHubLogin(wrong, environment)).toThrow(/not the name of a Hub repository/);
  const link = 'https://example.org/join#fingerprint=ab&invitation=cd';
  expect(() => jobOf(`data: a.txt\npublish: { page: { join: "Open ${link}" } }`)).toThrow(
    /publish.page.join: contains an invitation/,
  );
});

it('an island is anonymous unless its owner gives a name, in an option or in the site file', () => {
  const profile = (options: object, site?: { name: string }) => publicProfileOf({ ...JOIN_DEFAULTS, ...options }, site);
  expect(profile({ name: 'attic' })).toBeUndefined();
  expect(profile({}, { name: 'Ada' })).toEqual({ name: 'Ada' });
  expect(profile({ publicName: ' علی\u200cرضا ' }, { name: 'Ada' })).toEqual({ name: 'علی\u200cرضا' });
  expect(() => profile({ publicRegion: 'Kent' })).toThrow(/needs --public-name/);
  for (const publicName of ['', 'a'.repeat(61), 'a\nb', 'a\u202eb'])
    expect(() => profile({ publicName })).toThrow(/--public-name must/);
});

it.each([
  `hf_${'a'.repeat(34)}`,
  `helio_0frurrgqjc_${'s-gd'.repeat(8)}`,
  `eyJ${'ydW4'.repeat(30)}.${'K9_1'.repeat(20)}`,
])('refuses a bare token in the text, without quoting it: %s', (token) =>
  expect(() => jobOf(`data: a.txt\npublish: { page: { join: "Use ${token}" } }`)).toThrow(
    /publish.page.join: contains an invitation/,
  ),
);

it('says that an empty section publishes nothing', () => {
  const warningsOf = (keys: string) => ignoredKeyWarnings(`data: a.txt\n${keys}`, jobOf(`data: a.txt\n${keys}`));
  expect(warningsOf('publish: {}').join()).toMatch(/^publish has no effect .*page: \{\}/);
  expect([PAGE, HUB].flatMap(warningsOf)).toEqual([]);
});
