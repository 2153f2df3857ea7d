/** A machine invitation is a market's address with a code in its fragment. */

export const machineInvitationLink = (marketUrl: string, code: string): string =>
  `${marketUrl}${marketUrl.includes('#') ? '&' : '/#'}machine=${code}`;

export const machineCodeIn = (link: string): string | undefined =>
  new URLSearchParams(link.split('#')[1]).get('machine') || undefined;
