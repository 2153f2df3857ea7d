export function findKubernetesTools():
  | { readonly render: readonly string[]; readonly validate: readonly string[] }
  | undefined;
