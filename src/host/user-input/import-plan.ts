/**
 * Decides which rows of a class list are new people. Pure. A wrong match would give one person another's account, so a
 * row that fits several accounts, or an account that fits several rows, is an error.
 */
import type { ImportedRow } from '../../api/schemas/administration.ts';
import type { ListedPerson } from './class-list.ts';
import { accountNameFor, displayNameOf, nameKey, type Person } from './person-names.ts';

type Contact = Pick<Person, 'group' | 'email'>;

const DISTINGUISH = 'add an Account or Email column with a different value for each person';

/** Recognizes a row again after the operator has renamed its account, or moved it to another group. */
export const listingOf = ({ displayName, group }: Pick<ListedPerson, 'displayName' | 'group'>): string =>
  JSON.stringify([nameKey(displayName ?? ''), nameKey(group ?? '')]);

const differ = (a: string | undefined, b: string | undefined): boolean =>
  a !== undefined && b !== undefined && nameKey(a) !== nameKey(b);
const areDistinct = (a: Contact, b: Contact): boolean => differ(a.email, b.email) || differ(a.group, b.group);
/** Whether more than a name says that two people are the same. */
const agree = (a: Contact, b: Contact): boolean =>
  (['email', 'group'] as const).some((key) => a[key] !== undefined && b[key] !== undefined && !differ(a[key], b[key]));
const labelOf = ({ displayName, account, email }: ListedPerson): string => displayName ?? account ?? email ?? '';

export function planImport(people: readonly ListedPerson[], tenants: readonly Person[]): ImportedRow[] {
  const byAccount = Map.groupBy(tenants, ({ name }) => name);
  const byEmail = Map.groupBy(tenants, ({ email }) => email);
  const byListing = Map.groupBy(tenants, ({ listedAs }) => listedAs);
  const byName = Map.groupBy(tenants, (tenant) => nameKey(displayNameOf(tenant)));
  const namesakesOf = (person: ListedPerson): readonly Person[] => byName.get(nameKey(labelOf(person))) ?? [];
  const matchesOf = (person: ListedPerson): readonly Person[] => {
    if (person.account !== undefined) return byAccount.get(person.account) ?? [];
    const candidates = [
      person.email === undefined ? undefined : byEmail.get(person.email),
      person.displayName === undefined
        ? undefined
        : byListing.get(listingOf(person))?.filter(({ email }) => !differ(email, person.email)),
      namesakesOf(person).filter((tenant) => !areDistinct(tenant, person)),
    ];
    return candidates.find((some) => some !== undefined && some.length > 0) ?? [];
  };
  const taken = new Set([...byAccount.keys(), ...people.flatMap(({ account }) => account ?? [])]);
  const sameName = Map.groupBy(people, (person) => nameKey(labelOf(person)));
  /** The line that has claimed an account name or an email address. */
  const claims = new Map<string | undefined, number>();

  return people.map((person): ImportedRow => {
    const { line, account, email, group } = person;
    const row = { line, displayName: labelOf(person), group: group ?? null, email: email ?? null };
    const refuse = (note: string): ImportedRow => ({ ...row, action: 'error', name: '', creditsMicro: 0, note });
    if (person.error !== undefined) return refuse(person.error);
    const [tenant, second] = matchesOf(person);
    if (second !== undefined)
      return refuse(`The accounts ${tenant!.name} and ${second.name} both fit. Name one in an Account column.`);
    // Siblings may share the address of a parent.
    if (
      tenant !== undefined &&
      account === undefined &&
      tenant.listedAs !== listingOf(person) &&
      differ(person.displayName, tenant.displayName)
    )
      return refuse(
        `${tenant.displayName} has this email address. In an Account column, write ${tenant.name} for the same person, or a new account name.`,
      );
    const isByName = tenant !== undefined && account === undefined && !agree(tenant, person);
    if (isByName && tenant.listedAs !== listingOf(person))
      return refuse(
        `The account ${tenant.name} has the same name, and may be another person's. In an Account column, write ${tenant.name} for the same person, or a new account name.`,
      );
    const name = tenant?.name ?? account ?? accountNameFor(person.displayName ?? email!.split('@')[0]!, taken);
    const twin = sameName
      .get(nameKey(row.displayName))!
      .find((other) => other.line < line && !areDistinct(other, person) && !differ(other.account, account));
    const earlier = claims.get(name) ?? (account === undefined ? claims.get(email) : undefined) ?? twin?.line;
    if (earlier !== undefined)
      return refuse(`Line ${earlier} has the same name, account or email address. Delete one row, or ${DISTINGUISH}.`);
    claims.set(name, line).set(email ?? name, line);
    taken.add(name);
    if (tenant !== undefined) return updateOf(person, tenant, isByName && group === undefined);
    return {
      ...row,
      action: 'create',
      name,
      creditsMicro: person.creditsMicro ?? 0,
      note: doubtAbout(row.displayName, namesakesOf(person)),
    };
  });
}

function doubtAbout(displayName: string, [namesake]: readonly Person[]): string | null {
  if (/[?\ufffd]|Ã[\u00a0-\u00bf]/.test(displayName))
    return 'Letters of this name may be damaged. If so, save the list as "CSV UTF-8".';
  if (namesake === undefined) return null;
  const place = namesake.group === undefined ? '' : ` in ${namesake.group}`;
  return `Someone${place} has the same name. If it is the same person, write ${namesake.name} in an Account column.`;
}

/** @param isByName whether only an earlier list with the same name, and without a group, connects the two */
function updateOf(person: ListedPerson, tenant: Person, isByName: boolean): ImportedRow {
  const before = { displayName: displayNameOf(tenant), group: tenant.group ?? null, email: tenant.email ?? null };
  // An unchanged row does not undo the operator's edits.
  const listed = tenant.listedAs === listingOf(person) ? undefined : person;
  const after = {
    displayName: listed?.displayName ?? before.displayName,
    group: listed?.group ?? before.group,
    email: person.email ?? before.email,
  };
  const changes = (
    [
      ['displayName', 'name'],
      ['group', 'group'],
      ['email', 'email address'],
    ] as const
  )
    .filter(([field]) => before[field] !== after[field])
    .map(([field, label]) => `The ${label} was ${before[field] ?? 'empty'}.`);
  const creditsMicro = tenant.startingMicro ?? 0;
  const action = changes.length > 0 || creditsMicro > 0 ? 'update' : 'keep';
  if (differ(person.group, after.group ?? undefined))
    changes.push(
      `This account has moved from ${person.group}. For another person, write a new name in an Account column.`,
    );
  if (isByName) changes.push('Only the name was compared. For another person, give the list a group.');
  return { line: person.line, action, name: tenant.name, ...after, creditsMicro, note: changes.join(' ') || null };
}
