/** File locations and precedence follow pip's "Configuration" topic and uv's "Configuration files" page. */

import { expect, it } from 'vitest';
import { type IndexSettings, readIndexSettings, redact } from '../../../src/ml/accelerator/install/index-settings.ts';
import { type Recording, recordedMachine } from './recorded-machine.ts';

const read = ({ environment, ...rest }: Recording): IndexSettings =>
  readIndexSettings(recordedMachine({ ...rest, environment: { HOME: '/home/a', ...environment } }));
const pip = (host: string, section = 'global'): string => `[${section}]\nindex-url = https://${host}/simple\n`;
const UV = '/home/a/.config/uv/uv.toml';
const PIP = '/home/a/.config/pip/pip.conf';

it.each<[string, Recording]>([
  ['pypi.org', {}],
  ['user', { files: { '/etc/pip.conf': pip('system'), [PIP]: pip('user'), '/home/a/.pip/pip.conf': pip('legacy') } }],
  ['install', { files: { '/etc/pip.conf': pip('install', 'install'), [PIP]: pip('user') + pip('other', 'download') } }],
  ['named', { files: { [PIP]: pip('user'), '/p.conf': pip('named') }, environment: { PIP_CONFIG_FILE: '/p.conf' } }],
  ['pypi.org', { files: { '/etc/pip.conf': pip('system') }, environment: { PIP_CONFIG_FILE: '/dev/null' } }],
  ['variable', { files: { [PIP]: pip('user') }, environment: { PIP_INDEX_URL: 'https://variable/simple' } }],
  ['mac', { platform: 'darwin', files: { '/home/a/Library/Application Support/pip/pip.conf': pip('mac') } }],
  [
    'windows',
    {
      platform: 'win32',
      environment: { APPDATA: 'C:\\Users\\a\\AppData\\Roaming' },
      files: { 'C:\\Users\\a\\AppData\\Roaming\\pip\\pip.ini': '\uFEFF[global]\r\nindex_url: https://windows/\r\n' },
    },
  ],
  ['uv', { files: { [PIP]: pip('user'), [UV]: '# index-url = "https://old"\nindex-url = \'https://uv/\' # ours\n' } }],
  ['uv-pip', { files: { [UV]: 'index-url = "https://uv/"\n[pip]\nindex-url = "https://uv-pip/"\n' } }],
  ['inline', { files: { [UV]: 'index = [\n  { url = "https://inline/", default = true },\n]\n' } }],
  ['pypi.org', { files: { [UV]: 'index-url = "https://uv/"' }, environment: { UV_NO_CONFIG: '1' } }],
  [
    'variable',
    { files: { [UV]: 'index-url = "https://uv/"' }, environment: { UV_DEFAULT_INDEX: 'x=https://variable' } },
  ],
])('finds the default index %s', (host, recording) => {
  expect(new URL(read(recording).defaultIndex).host).toBe(host);
});

it("collects extra indexes, with the credentials of uv's named ones", () => {
  const files = {
    [PIP]: '[global]\nextra-index-url =\n    https://one/simple\n    https://two/simple\ntimeout = 60\n',
    [UV]: [
      '[[index]]\nname = "our-proxy"\nurl = "https://corp/simple"\ndefault = true',
      '[[index]]\nurl = "https://extra/simple"',
      '[[index]]\nname = "torch"\nurl = "https://explicit/simple"\nexplicit = true\n',
    ].join('\n\n'),
  };
  const environment = { UV_INDEX_OUR_PROXY_USERNAME: 'me', UV_INDEX_OUR_PROXY_PASSWORD: 'p@ss%' };
  expect(read({ files, environment })).toMatchObject({
    defaultIndex: 'https://me:p%40ss%25@corp/simple',
    extraIndexes: ['https://extra/simple', 'https://one/simple', 'https://two/simple'],
  });
});

it("passes on pip's proxy and CA bundle, unless variables set them", () => {
  const files = { [PIP]: '[global]\nproxy = squid:3128\ncert = /etc/corp.pem\n' };
  expect(read({ files }).environment).toMatchObject({
    HTTPS_PROXY: 'http://squid:3128',
    SSL_CERT_FILE: '/etc/corp.pem',
  });
  expect(read({ files, environment: { https_proxy: 'http://other' } }).environment.HTTPS_PROXY).toBeUndefined();
});

it('rejects a malformed index without quoting it', () => {
  expect(() => read({ environment: { PIP_INDEX_URL: 'me:secret@corp/simple' } })).toThrow(/^(?!.*secret).*not a valid/);
});

it('redacts passwords, tokens and signed queries', () => {
  expect(redact('at `https://me:p@ss@corp/simple`, https://token@corp/a and (https://s3/x.whl?Signature=abc)')).toBe(
    'at `https://corp/simple`, https://corp/a and (https://s3/x.whl)',
  );
});
