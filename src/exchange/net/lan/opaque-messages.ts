import { orUndefined } from '../../../util/attempt.ts';
import { lazyPackage } from '../../../util/lazy-package.ts';

/**
 * Uses the join code as an OPAQUE password (RFC 9807, via opaque-ke): both sides prove that they know it, and derive a
 * session key. An attacker can test only one guess per exchange.
 *
 * The host registers the code with itself at startup, and stores nothing.
 */

const opaque = lazyPackage<typeof import('@serenity-kit/opaque')>('@serenity-kit/opaque');

const USER = 'code';
const IDENTIFIERS = { client: 'heliotrope joiner', server: 'heliotrope host' };
/** The cheapest key stretching (64 MiB, about 0.2 s): it only protects stored password records, and none are stored. */
const STRETCHING = 'memory-constrained';

export interface HostSecrets {
  readonly setup: string;
  readonly record: string;
}

export async function registerCode(code: string): Promise<HostSecrets> {
  await opaque().ready;
  const { client, server } = opaque();
  const setup = server.createSetup();
  const { clientRegistrationState, registrationRequest } = client.startRegistration({ password: code });
  const { registrationResponse } = server.createRegistrationResponse({
    serverSetup: setup,
    userIdentifier: USER,
    registrationRequest,
  });
  const { registrationRecord } = client.finishRegistration({
    password: code,
    registrationResponse,
    clientRegistrationState,
    identifiers: IDENTIFIERS,
    keyStretching: STRETCHING,
  });
  return { setup, record: registrationRecord };
}

/** @returns undefined if the message is malformed */
export const hostBegins = ({ setup, record }: HostSecrets, request: string) =>
  // The OPAQUE library throws on malformed messages, so each call here and below is wrapped.
  orUndefined(() => {
    const { serverLoginState, loginResponse } = opaque().server.startLogin({
      serverSetup: setup,
      registrationRecord: record,
      startLoginRequest: request,
      userIdentifier: USER,
      identifiers: IDENTIFIERS,
    });
    return { state: serverLoginState, response: loginResponse };
  });

/** @returns the session key; undefined when the other side does not know the code */
export const hostFinishes = (state: string, request: string): string | undefined =>
  orUndefined(
    () =>
      opaque().server.finishLogin({ serverLoginState: state, finishLoginRequest: request, identifiers: IDENTIFIERS })
        .sessionKey,
  );

export async function joinerBegins(code: string): Promise<{ readonly state: string; readonly request: string }> {
  await opaque().ready;
  const { clientLoginState, startLoginRequest } = opaque().client.startLogin({ password: code });
  return { state: clientLoginState, request: startLoginRequest };
}

/** @returns undefined when the other side does not know the code */
export const joinerFinishes = (code: string, state: string, response: string) =>
  orUndefined(() => {
    const done = opaque().client.finishLogin({
      clientLoginState: state,
      loginResponse: response,
      password: code,
      identifiers: IDENTIFIERS,
      keyStretching: STRETCHING,
    });
    return done === undefined ? undefined : { request: done.finishLoginRequest, sessionKey: done.sessionKey };
  });
