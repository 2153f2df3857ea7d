import { type Login, parseLink, savedLogin } from '../../api/client/login.ts';
import { HelioError } from '../../util/errors.ts';
import type { CommandContext } from '../common/context.ts';

const TENANT_TOKEN_PREFIX = 'heliot_';

/** The host that a subcommand of `runs` talks to. A tenant has jobs there; everyone else has runs. */
export type Target = { readonly kind: 'local' } | { readonly kind: 'tenant' | 'remote'; readonly login: Login };

/** `--local` or `--host` if given, else the server of `heliotrope login`, else the host of the runs folder. */
export function targetOf(
  { host, local }: { readonly host?: string; readonly local?: boolean },
  { environment }: CommandContext,
): Target {
  const saved = local === true ? undefined : savedLogin(environment);
  if (host === undefined) return saved === undefined ? { kind: 'local' } : { kind: 'tenant', login: saved };
  const token = environment.HELIOTROPE_TOKEN;
  if (token === undefined) {
    if (saved !== undefined && new URL(parseLink(host).url).origin === new URL(saved.url).origin)
      return { kind: 'tenant', login: saved };
    throw new HelioError(
      'HELIO-1006',
      `HELIOTROPE_TOKEN is not set, and ${host.slice(0, 100)} requires a token.`,
      'Create one on that host: `heliotrope token create --role operator`. Tenants log in: `heliotrope login LINK`.',
    );
  }
  return { kind: token.startsWith(TENANT_TOKEN_PREFIX) ? 'tenant' : 'remote', login: { url: host, token } };
}
