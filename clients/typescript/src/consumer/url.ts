/** Parses the relay's broker URLs. `URL` cannot, because they may list several hosts. */
import { readFileSync } from "node:fs";

export interface BrokerUrl {
  hosts: { host: string; port: number | undefined }[];
  credentials: { username: string; password: string } | undefined;
  /** Decoded, without the leading slash. */
  path: string;
  options: URLSearchParams;
  /** Set if the scheme or an option asks for TLS. */
  tls: { ca?: Buffer; cert?: Buffer; key?: Buffer } | undefined;
}

const PARTS = /^(\w+):\/\/(?:([^/?]*)@)?([^/?]+)(?:\/([^?]*))?(?:\?(.*))?$/;
const HOST = /^(?:\[([0-9a-fA-F:.]+)\]|([\w.-]+))(?::(\d{1,5}))?$/;
const TLS_FILES = { ca: "ca", certificate: "cert", private_key: "key" };

/** Errors never quote the URL, because it may contain a password. */
export function parseBrokerUrl(url: string, scheme: string): BrokerUrl {
  const invalid = new TypeError(
    `invalid broker URL. Hint: write ${scheme}://[USER:PASSWORD@]HOST[:PORT] or ${scheme}s://..., ` +
      "and percent-encode special characters in the password",
  );
  const decode = (text: string): string => {
    try {
      return decodeURIComponent(text);
    } catch {
      throw invalid;
    }
  };
  const [, given, login, authority = "", path = "", query = ""] = PARTS.exec(url) ?? [];
  if (given !== scheme && given !== `${scheme}s`) throw invalid;
  const hosts = authority.split(",").map((server) => {
    const [, ipv6, name, port] = HOST.exec(server) ?? [];
    const host = ipv6 ?? name;
    if (host === undefined || Number(port) > 65_535) throw invalid;
    return { host, port: port === undefined ? undefined : Number(port) };
  });
  const [username = "", ...password] = login?.split(":").map(decode) ?? [];
  // A plus sign is not a space in the relay's URLs.
  const options = new URLSearchParams(query.replaceAll("+", "%2B"));
  const files = Object.entries(TLS_FILES).flatMap(([option, name]) => {
    const file = options.get(option);
    return file === null ? [] : [[name, readFileSync(file)] as const];
  });
  const secure = given !== scheme || options.get("tls") === "true" || files.length > 0;
  return {
    hosts,
    credentials: login === undefined ? undefined : { username, password: password.join(":") },
    path: decode(path),
    options,
    tls: secure ? Object.fromEntries(files) : undefined,
  };
}
