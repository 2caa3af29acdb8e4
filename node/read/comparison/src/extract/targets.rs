//! The peer of each call, from the attributes of its span.

use conventions::{PEER, PEER_IP, PORT, QUEUE, RPC_SERVICE, URL, peer_name, url_host};
use hashbrown::HashMap;
use query::Result;
use query::source::ColumnRef;
use query::trace_reader::Groups;
use query::value::Static;

use super::Extraction;
use super::columns::{CLIENT, columns, of_span};
use crate::facts::{PeerKind, first_text, text};

/// The attributes that describe a peer. All but the last list name it, in this order.
const LISTS: [&[&str]; 5] = [&PEER, &QUEUE, &conventions::DATABASE, &RPC_SERVICE, &PORT];
/// The position of `server.address` among the values of a group.
const HOST: usize = 2 + conventions::PEER_SERVICE.len();

pub(super) fn target_columns() -> impl Iterator<Item = ColumnRef> {
    LISTS.into_iter().flatten().map(|key| of_span(key))
}

/// The other end of a call. Unknown parts are empty.
pub(super) struct Target {
    /// Never an IP address.
    pub(super) name: String,
    /// The name with its port, or else an IP address.
    pub(super) address: String,
    pub(super) queue: String,
    pub(super) kind: PeerKind,
}

impl Target {
    /// From the values of a group of [`Extraction::group_by_target`].
    pub(super) fn of(group: &[Static]) -> Self {
        let mut rest = &group[2..];
        let [peers, queue, database, _, port] = LISTS.map(|keys| rest.split_off(..keys.len()).unwrap_or_default());
        let (queue, port) = (first_text(queue), first_text(port));
        let names = group[2..group.len() - PORT.len()].iter().map(text);
        let named = { names }.find(|value| peer_name(value).is_some());
        let name = named.as_deref().and_then(peer_name).unwrap_or_default().to_owned();
        let mut address = named.unwrap_or_else(|| first_text(peers));
        if !port.is_empty()
            && !address.contains(':')
            && peers.iter().any(|peer| text(peer) == address)
            && !address.is_empty()
        {
            address += &format!(":{port}");
        }
        let kind = match first_text(database).is_empty() {
            false => PeerKind::Database,
            true if queue.is_empty() && (!port.is_empty() || address.contains(':')) => PeerKind::Remote,
            true => PeerKind::Unknown,
        };
        Self {
            name,
            address,
            queue,
            kind,
        }
    }
}

impl Extraction<'_> {
    /// Groups `rows` by service, name and [`target_columns`]. A client span that has none of those gets the host of its URL, or
    /// else the address that it is connected to, as its `server.address`.
    pub(super) fn group_by_target(&self, rows: &[u32]) -> Result<Groups> {
        let mut groups = self.reader.group(&columns(target_columns()), rows)?;
        let is_unnamed = |values: &Vec<Static>| first_text(&values[2..values.len() - PORT.len()]).is_empty();
        let is_unnamed: Vec<bool> = groups.values.iter().map(is_unnamed).collect();
        let is_unnamed =
            |row: &u32| self.kinds[*row as usize] == CLIENT && is_unnamed[groups.of_row[*row as usize] as usize];
        let unnamed: Vec<u32> = rows.iter().copied().filter(is_unnamed).collect();
        let keys = Vec::from_iter(URL.into_iter().chain(PEER_IP).map(of_span));
        let urls = self.reader.group(&keys, &unnamed)?;
        let host = |values: &Vec<Static>| {
            let url = first_text(&values[..URL.len()]);
            match url_host(url.as_bytes()).map(String::from_utf8_lossy) {
                Some(host) if host.contains(':') => host.into_owned(),
                Some(host) => format!("{host}:{}", if url.starts_with("https") { 443 } else { 80 }),
                None => first_text(&values[URL.len()..]),
            }
        };
        let (hosts, mut known) = (Vec::from_iter(urls.values.iter().map(host)), HashMap::new());
        for row in unnamed {
            let (group, host) = (
                &mut groups.of_row[row as usize],
                &hosts[urls.of_row[row as usize] as usize],
            );
            *group = *known.entry((*group, host)).or_insert_with(|| {
                let mut values = groups.values[*group as usize].clone();
                values[HOST] = Static::str(host);
                groups.values.push(values);
                groups.values.len() as u32 - 1
            });
        }
        Ok(groups)
    }
}
