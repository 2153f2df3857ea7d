/** The path of the executable, or undefined if it is not installed. */
export function findSeaweedFs(): string | undefined;
