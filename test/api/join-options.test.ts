import { expect, it } from 'vitest';
import { islandNameOf, stoppedNotice } from '../../src/api/join/options.ts';

it('a stopped island repeats its name only if the same command would choose another', () => {
  const name = islandNameOf({});
  expect(stoppedNotice({}, name)).toContain(`--name ${name} `);
  for (const options of [{ name: 'attic' }, { site: 'site.yaml' }, { data: ['rows.csv'] }])
    expect(stoppedNotice(options, 'attic')).toBe('stopped; run the same command to rejoin');
});
