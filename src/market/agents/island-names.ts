/** A rented island's name contains the start of its lease's ID, so that a tenant can tell which lease it works for. */

const markOf = (lease: string): string => `-${lease.slice(0, 6)}-`;

/** @param number counts the lease's islands from 1 */
export const leasedIslandName = (home: string, lease: string, number: number): string =>
  `${home}${markOf(lease)}${number}`;

export const isNamedAfter = (lease: string, island: string): boolean => island.includes(markOf(lease));
