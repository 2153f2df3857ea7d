/** Turns `--home-assistant`, `--token-file` and `--meter` into entries of `meters` in site.yaml. */
import path from 'node:path';
import { type MeterEntry, readSecretFile, withAbsolutePaths } from '../../energy/meters/setting-files.ts';
import { HelioError } from '../../util/errors.ts';

export interface MeterOptions {
  readonly meter?: readonly string[];
  readonly homeAssistant?: string;
  readonly tokenFile?: string;
}

/** @throws HelioError HELIO-1006 for an invalid option, HELIO-6103 for an unusable token file */
export function metersFrom({ homeAssistant, tokenFile, meter = [] }: MeterOptions): readonly MeterEntry[] {
  if (homeAssistant === undefined && tokenFile !== undefined)
    throw new HelioError(
      'HELIO-1006',
      '--token-file is only used with --home-assistant.',
      'Add --home-assistant URL. For another device, write --meter TEMPLATE,host=HOST,token=@FILE.',
    );
  return [
    ...(homeAssistant === undefined ? [] : [homeAssistantMeter(homeAssistant, tokenFile)]),
    ...meter.map(parseMeter),
  ];
}

/** A URL keeps its scheme, port and path. For a bare host name the meter finds scheme and port itself. */
function homeAssistantMeter(address: string, tokenFile: string | undefined): MeterEntry {
  const text = address.includes('://') ? address.trim() : `auto://${address.trim()}`;
  const url = URL.canParse(text) ? new URL(text) : undefined;
  if (url !== undefined && url.username + url.password !== '')
    throw new HelioError(
      'HELIO-1006',
      'The URL of --home-assistant contains a user name or password.',
      'Remove it: Home Assistant only accepts the token of --token-file.',
    );
  if (url === undefined || url.hostname === '' || !/^(https?|auto):$/.test(url.protocol))
    throw new HelioError(
      'HELIO-1006',
      `--home-assistant ${address} is not an HTTP address.`,
      'Use a URL such as http://homeassistant.local:8123.',
    );
  if (tokenFile === undefined)
    throw new HelioError(
      'HELIO-1006',
      'Home Assistant needs a long-lived access token.',
      'Create one on the Security tab of your profile there, save it in a file, and pass --token-file FILE.',
    );
  // Home Assistant's tokens are JSON Web Tokens. The error for a missing file would print it.
  if (/^eyJ[\w-]+\.[\w-]+\.[\w-]+$/.test(tokenFile))
    throw new HelioError(
      'HELIO-1006',
      '--token-file got the token itself instead of a file name.',
      'Save the token in a file, and pass --token-file token.txt.',
    );
  readSecretFile(tokenFile, 'the token of Home Assistant');
  const scheme = url.protocol.slice(0, -1);
  const defaultPort = scheme === 'https' ? 443 : scheme === 'http' ? 80 : '';
  const prefix = url.pathname.replace(/\/+$/, '');
  return {
    template: 'home-assistant',
    scheme,
    host: url.hostname,
    port: url.port === '' ? defaultPort : Number(url.port),
    ...(prefix === '' ? {} : { path: prefix }),
    token: `@${path.resolve(tokenFile)}`,
  };
}

/** `shelly-pro-3em,host=192.168.1.20,password=@password.txt` */
function parseMeter(text: string): MeterEntry {
  const [template = '', ...pairs] = text.split(',');
  const settings = pairs.map((pair) => {
    const at = pair.indexOf('=');
    // The error does not quote the setting, because it may hold a password.
    if (at < 1)
      throw new HelioError(
        'HELIO-1006',
        `--meter ${template} has a setting that is not KEY=VALUE.`,
        'Use a form such as shelly-pro-3em,host=192.168.1.20. Put a password that has a comma in a file: password=@FILE.',
      );
    const value = pair.slice(at + 1);
    // A password such as 007 must keep its digits.
    return [pair.slice(0, at), /^-?\d/.test(value) && String(Number(value)) === value ? Number(value) : value];
  });
  return withAbsolutePaths({ template, ...Object.fromEntries(settings) }, process.cwd());
}

/** Parses `evcc.local`, `192.168.1.5:7070` or `http://evcc.local:7070/#/`. Throws HELIO-1006 otherwise. */
export function evccAt(text: string): { readonly host: string; readonly port: number } {
  if (/^\s*https:/i.test(text))
    throw new HelioError(
      'HELIO-1006',
      `--evcc ${text} uses HTTPS, which is not supported for evcc.`,
      'Use its address on the local network, such as evcc.local or 192.168.1.5:7070.',
    );
  const [, host, port = '7070'] =
    /^(?:http:\/\/)?([A-Za-z0-9._-]{1,253}|\[[0-9A-Fa-f:.]{2,45}\])(?::(\d{1,5}))?\/?(?:#.*)?$/.exec(text.trim()) ?? [];
  if (host === undefined || Number(port) < 1 || Number(port) > 65_535)
    throw new HelioError(
      'HELIO-1006',
      `--evcc ${text} is not a valid address.`,
      'Use a form such as evcc.local or 192.168.1.5:7070.',
    );
  return { host, port: Number(port) };
}
